// Command conclave is the whole product in one binary: the server, and the commands that talk to
// it.
//
// One file holds one command or a family of them. A command reads its flags, makes its calls and
// prints; it decides nothing. New ones are added in rootCommand.
//
// Commands print results to standard output in the format of --output (see show), everything else
// to standard error, and end with code 0, 1 for a wrong command line (see usage) or 2 for what was
// refused, not found or failed.
package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/version"
)

const (
	exitUsage  = 1
	exitFailed = 2
)

func main() { os.Exit(run(os.Args[1:])) }

func run(args []string) int {
	root := rootCommand()
	root.SetArgs(args)
	command, err := execute(root, args)
	var failed failure
	switch {
	case err == nil:
		return 0
	case errors.As(err, &failed):
		if code, ok := failed.error.(exitCode); ok {
			return int(code)
		}
		report(failed.error)
		return exitFailed
	}
	if hints := flagHints(command, args); len(hints) > 0 && !command.HasSubCommands() && (!errors.As(err, new(usageError)) || checkFormat(command) != nil) {
		err = errors.New(strings.Join(hints, "\n")) // -orphan is parsed as -o rphan
	}
	fmt.Fprintf(os.Stderr, "%s %v\nSee `%s --help`.\n", red.on(os.Stderr, "conclave:"), err, command.CommandPath())
	return exitUsage
}

// execute runs a command, unless one of its flags would be taken for -f with a value.
func execute(root *cobra.Command, args []string) (*cobra.Command, error) {
	if c, _, err := root.Find(args); err == nil {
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

const apiGroup = "API commands"

func rootCommand() *cobra.Command {
	root := group("conclave", "Manage secrets", versionCommand())
	addGroup(root, "Common commands", kvCommand(), runCommand(), loginCommand(), logoutCommand(), whoamiCommand(), statusCommand(), devCommand())
	addGroup(root, apiGroup, append(genericCommands(), pathHelpCommand(), unwrapCommand())...)
	addGroup(root, "Secrets", secretsCommand(), mountCommand(), databaseCommand(), leaseCommand(), rotationCommand(), shareSecretCommand(), importCommand(), webhookCommand())
	addGroup(root, "Access control", authCommand(), policyCommand(), tokenCommand(), namespaceCommand())
	addGroup(root, "Operations", serverCommand(), operatorCommand(), auditCommand(), breakGlassCommand())
	root.Long = `Conclave is a secrets manager that runs as a replicated, encrypted cluster.

Get started:
  conclave dev
  conclave kv put secret/app/db user=app password
  conclave kv get secret/app/db

Commands connect with the context saved by "conclave login", or with
CONCLAVE_ADDR, CONCLAVE_CACERT, and either CONCLAVE_TOKEN or
CONCLAVE_CLIENT_CERT and CONCLAVE_CLIENT_KEY.

Exit codes: 0 success, 1 usage error, 2 request denied, not found or failed.`
	root.Version = version.String()
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetHelpFunc(func(c *cobra.Command, _ []string) { fmt.Fprint(c.OutOrStdout(), helpText(c)) })
	root.SetFlagErrorFunc(flagError)
	root.SetOut(results{quiet{os.Stdout}})
	root.SetErr(quiet{os.Stderr})
	flags := root.PersistentFlags()
	flags.StringP("output", "o", "table", "output format: table, json or yaml")
	flags.String("context", "", "`name` of the saved context to use (CONCLAVE_CONTEXT)")
	flags.String("namespace", "", "namespace, such as team/api; overrides the context (CONCLAVE_NAMESPACE)")
	flags.Duration("timeout", defaultTimeout, "time limit for each request with its retries; if not set, only retries are limited")
	must(root.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp)))
	must(root.RegisterFlagCompletionFunc("context", completeContext))
	markFailures(root)
	return root
}

// group makes a command that only holds others.
func group(name, short string, commands ...*cobra.Command) *cobra.Command {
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

func usage(format string, args ...any) error { return usageError(fmt.Sprintf(format, args...)) }

// failure is an error of a command that was called in the right way.
type failure struct{ error }

// exitCode ends a command with the code of the program that it has run.
type exitCode int

func (c exitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// errReported ends a command with a failure that its output has already told.
var errReported = errors.New("")

// markFailures tells the errors of commands from cobra's own, which are all about usage.
func markFailures(c *cobra.Command) {
	if run := c.RunE; run != nil {
		c.RunE = func(c *cobra.Command, args []string) error {
			defer busy.stop()
			err := checkFormat(c)
			if limit, _ := c.Flags().GetDuration("timeout"); limit < 0 {
				err = usage("--timeout cannot be negative")
			}
			if err == nil {
				err = run(c, args)
			}
			if err == nil || errors.As(err, new(usageError)) {
				return err
			}
			return failure{explainOlderServer(c, err)}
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

func report(err error) {
	if errors.Is(err, errReported) {
		return
	}
	text, e := err.Error(), client.FromError(err)
	if errors.Is(err, client.ErrDenied) && !strings.HasPrefix(text, denial) { // a command has wrapped it
		text = denial + ": " + strings.Replace(text, denial+": ", "", 1)
	}
	fmt.Fprintln(os.Stderr, red.on(os.Stderr, "conclave:"), text)
	if e == nil || strings.Contains(e.Message, "conclave ") {
		return
	}
	if e.Busy {
		fmt.Fprintln(os.Stderr, "The cluster may still complete the request. To wait longer, raise --timeout.")
	} else if step := next[e.Reason]; step != "" {
		fmt.Fprintln(os.Stderr, step)
	}
}

// must is for what cannot fail unless a command is declared wrongly, which any test notices.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
