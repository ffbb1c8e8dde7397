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

func rootCommand() *cobra.Command {
	root := group("conclave", "Manage secrets",
		kvCommand(), policyCommand(), tokenCommand(), leaseCommand(), shareSecretCommand(), unwrapCommand(), mountCommand(), namespaceCommand(), authCommand(), loginCommand(), logoutCommand(), whoamiCommand(), statusCommand(),
		runCommand(), databaseCommand(), rotationCommand(), webhookCommand(), breakGlassCommand(), importCommand(), operatorCommand(), auditCommand(), serverCommand(), devCommand())
	root.AddCommand(genericCommands()...)
	root.Long = `Conclave is a secrets manager that runs as a replicated, encrypted cluster.

Try it:            conclave dev
Store a secret:    conclave kv put secret/app/db user=app password
Read it:           conclave kv get secret/app/db

Commands find the cluster by the context that ` + "`conclave login`" + ` has written, or by CONCLAVE_ADDR, CONCLAVE_CACERT,
CONCLAVE_CLIENT_CERT with CONCLAVE_CLIENT_KEY, or CONCLAVE_TOKEN.

They end with code 0, with 1 when the command line is wrong, or with 2 for what was refused, not found or failed.`
	root.Version = version.String()
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetFlagErrorFunc(flagError)
	root.SetOut(results{quiet{os.Stdout}})
	root.SetErr(quiet{os.Stderr})
	flags := root.PersistentFlags()
	flags.StringP("output", "o", "table", "format of the output: table, json or yaml")
	flags.String("context", "", "the `name` that a login was kept under, for its cluster and identity (CONCLAVE_CONTEXT)")
	flags.String("namespace", "", "the tenant, such as team/api, instead of that of the context (CONCLAVE_NAMESPACE)")
	flags.Duration("timeout", defaultTimeout, "how long to try when the cluster is not ready")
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
			if err == nil {
				err = run(c, args)
			}
			if err == nil || errors.As(err, new(usageError)) {
				return err
			}
			return failure{err}
		}
	}
	for _, sub := range c.Commands() {
		markFailures(sub)
	}
}

// next are steps for errors whose message names none.
var next = map[client.Reason]string{
	client.ErrSealed:        "Give key shares with `conclave operator unseal`.",
	client.ErrUnavailable:   "Check that the nodes run, and the addresses in CONCLAVE_ADDR or the context; `conclave status` asks them.",
	client.ErrUnimplemented: "The cluster may be older than this command: compare `conclave status` and `conclave --version`.",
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
	if step := next[e.Reason]; step != "" {
		fmt.Fprintln(os.Stderr, step)
	}
}

// must is for what cannot fail unless a command is declared wrongly, which any test notices.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
