package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

// The exit codes of a command that does not succeed.
const (
	ExitUsage  = 1
	ExitFailed = 2
)

// Run runs the command that args name, reports its error and returns the exit code.
func Run(root *cobra.Command, args []string) int {
	root.SetArgs(args)
	command, err := execute(root, args)
	var failed failure
	switch {
	case err == nil:
		return 0
	case errors.As(err, &failed):
		if code, ok := failed.error.(ExitCode); ok {
			return int(code)
		}
		report(command, explainServiceToken(command, failed.error))
		return ExitFailed
	}
	aboutFlags := !errors.As(err, new(usageError)) || checkFormat(command) != nil
	if hints := flagHints(command, args); len(hints) > 0 && !isGroup(command) && aboutFlags {
		err = errors.New(strings.Join(hints, "\n")) // -orphan is parsed as -o rphan
	}
	fmt.Fprintf(os.Stderr, "%s %v\nSee `%s --help`.\n", red.on(os.Stderr, "conclave:"), Addressed(command, err.Error()), command.CommandPath())
	return ExitUsage
}

// execute runs a command, unless one of its flags would be taken for -f with a value.
func execute(root *cobra.Command, args []string) (*cobra.Command, error) {
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		if c, _, err := root.Find(args[1:]); err == nil {
			AcceptFlagAliases(c)
		}
	} else if c, _, err := root.Find(args); err == nil {
		AcceptFlagAliases(c)
		if f := c.Flags().ShorthandLookup("f"); f != nil && f.NoOptDefVal == "" {
			for _, arg := range args {
				if hints := flagHints(c, []string{arg}); strings.HasPrefix(arg, "-f") && len(hints) > 0 {
					return c, errors.New(hints[0])
				}
			}
		}
	}
	return root.ExecuteC()
}

// ConfigureRoot sets up the global flags, help and error handling of a complete command tree.
func ConfigureRoot(root *cobra.Command) {
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetHelpFunc(func(c *cobra.Command, _ []string) { fmt.Fprint(c.OutOrStdout(), HelpText(c)) })
	root.SetFlagErrorFunc(flagError)
	root.SetOut(results{quiet{os.Stdout}})
	root.SetErr(quiet{os.Stderr})
	flags := root.PersistentFlags()
	flags.StringP("output", "o", "table", "output format: table, json or yaml")
	flags.String("context", "", "`name` of the saved context to use (CONCLAVE_CONTEXT)")
	flags.String("namespace", "", "namespace, such as team/api; overrides the context (CONCLAVE_NAMESPACE)")
	flags.Var(new(ExactDuration(defaultTimeout)), "timeout", "time limit for each request with its retries; if not set, only retries are limited")
	flags.String(approvalFlag, "", "if approval is required, request it for this `reason`, or use it once it is given")
	Must(root.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp)))
	Must(root.RegisterFlagCompletionFunc("context", completeContext))
	root.AddCommand(allTopic())
	applySpellings(root, "")
	markFailures(root)
}

// APIGroup is the help group of the commands that take an API path from the user.
const APIGroup = "API commands"

// Group makes a command that only holds others.
func Group(name, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: name, Short: short, RunE: func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return c.Help()
		}
		return noCommand(c, args)
	}}
	c.Args = cobra.ArbitraryArgs
	c.AddCommand(commands...)
	return c
}

// usageError is a mistake in the command line that only the command itself can see.
type usageError string

func (e usageError) Error() string { return string(e) }

// Usagef returns a usage error, for which the command exits with code 1.
func Usagef(format string, args ...any) error { return usageError(fmt.Sprintf(format, args...)) }

// failure is an error of a command that was called in the right way.
type failure struct{ error }

// ExitCode is an error that makes a command exit with that code, without a message.
type ExitCode int

func (c ExitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// WorkRemains is the exit code of a command whose output says what is left to do.
const WorkRemains = ExitCode(3)

// ErrReported makes a command exit with code 2 after its output has described the failure.
var ErrReported = errors.New("")

// markFailures tells the errors of commands from cobra's own, which are all about usage.
func markFailures(c *cobra.Command) {
	if run := c.RunE; run != nil {
		c.RunE = func(c *cobra.Command, args []string) error {
			defer Spinner.Stop()
			c.SetContext(client.WithWarnings(c.Context(), func(warning string) { warnOnce(c, warning) }))
			finishFlags(c)
			err := checkFormat(c)
			if err == nil {
				err = choosePeople(c)
			}
			if err == nil {
				err = applyApproval(c)
			}
			if err == nil {
				err = run(c, args)
			}
			if err == nil || errors.As(err, new(usageError)) {
				return err
			}
			if hint := deniedHint(c, err); hint != "" {
				err = fmt.Errorf("%w\n%s", err, hint)
			}
			return failure{BlameOlderServer(c, err)}
		}
	}
	for _, sub := range c.Commands() {
		markFailures(sub)
	}
}

// next are steps for errors whose message names none.
var next = map[client.Reason]string{
	client.ErrSealed:        "Run `conclave operator unseal` to unseal it.",
	client.ErrUnavailable:   "Check that the nodes are running and that CONCLAVE_ADDR or the context has the right addresses, then run `conclave status`.",
	client.ErrUnimplemented: "The server may be older than this command: compare `conclave status` and `conclave version`.",
}

const denial = "permission denied"

func report(c *cobra.Command, err error) {
	if errors.Is(err, ErrReported) {
		return
	}
	text, e := err.Error(), client.FromError(err)
	if !errors.Is(err, client.ErrUnavailable) { // asking the server would only delay the message
		text = withTitles(c, text)
	}
	if errors.Is(err, client.ErrDenied) && !strings.HasPrefix(text, denial) { // a command has wrapped it
		text = denial + ": " + strings.Replace(text, denial+": ", "", 1)
	}
	fmt.Fprintln(os.Stderr, red.on(os.Stderr, "conclave:"), Addressed(c, text))
	if e == nil || e.Code == client.ErrConnectionLimit || strings.Contains(e.Message, "conclave ") {
		return
	}
	if e.Busy {
		fmt.Fprintln(os.Stderr, "The cluster may still complete the request. To wait longer, raise --timeout.")
	} else if step := next[e.Reason]; step != "" {
		fmt.Fprintln(os.Stderr, Addressed(c, step))
	}
}

// Must is for what cannot fail unless a command is declared wrongly, which any test notices.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}
