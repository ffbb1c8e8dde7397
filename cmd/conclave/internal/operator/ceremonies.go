package operator

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/phrase"
)

// ceremonies are the groups of the operations that key holders approve. Each group has the hidden
// commands share, status and cancel, which "operator share" runs.
type ceremonies []*cobra.Command

const operationsHelp = `

OPERATION is one of:
  rekey          new key shares, after "operator rekey start"
  generate-root  a root token, after "operator generate-root start"
  promote        a failover, after "operator dr promote start"
  consent        a pairing, after "operator dr token", or "operator dr consent disable"
  seals          a new seal, after "operator seals add"
  join-rule      a join rule, after "operator join-rule set"`

func shareCommand(operator *cobra.Command) *cobra.Command {
	var all ceremonies
	for _, path := range []string{"rekey", "generate-root", "dr promote", "dr consent", "seals", "join-rule"} {
		group := subcommand(operator, path)
		group.Long = group.Short + ".\n\nKey holders approve with \"conclave operator share submit " + group.Name() + `".
See also "conclave operator share status" and "conclave operator share cancel".`
		all = append(all, group)
	}
	submit := all.command("submit", "share", "Approve an operation with your key share", `

Enter your share at the prompt, then press Ctrl-C. In scripts, pass shares on
standard input, one per line; the command exits with code 2 while more shares
are needed. The holder of the last required share receives the result, such as
the new shares or the encrypted root token. For a promotion, use the follower's
shares; the command then waits up to --timeout for it to become the primary.`)
	addIDFlag(submit)
	addOutFlag(submit)
	submit.PreRunE = func(c *cobra.Command, args []string) error {
		if c.Flags().Changed("out") && args[0] != "rekey" {
			return cli.Usagef("--out applies only to a rekey")
		}
		return nil
	}
	return cli.Group("share", "Approve operations with key shares, and verify shares", submit, shareVerify(),
		all.command("status", "status", "Show an operation and how many key shares it has", ""),
		all.command("cancel", "cancel", "Cancel an operation that waits for key shares", ""))
}

// command returns a command that runs one step of the operation in its argument. The operation is
// never inferred, so that a share for a rekey cannot approve a root token.
func (all ceremonies) command(name, step, short, details string) *cobra.Command {
	c := &cobra.Command{
		Use: name + " OPERATION", Short: short, Long: short + "." + details + operationsHelp,
		Args: cli.Positional("OPERATION"), Example: "  conclave operator share " + name + " rekey",
	}
	steps := map[string]func(*cobra.Command, []string) error{}
	for _, group := range all {
		hidden := subcommand(group, step)
		hidden.Hidden, steps[group.Name()] = true, hidden.RunE
		c.ValidArgs = append(c.ValidArgs, group.Name())
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		if run := steps[args[0]]; run != nil {
			return run(c, nil)
		}
		// The argument is not repeated, because it could be a key share.
		return cli.Usagef("OPERATION must be one of %s", strings.Join(c.ValidArgs, ", "))
	}
	return c
}

func subcommand(parent *cobra.Command, path string) *cobra.Command {
	c, _, err := parent.Find(strings.Fields(path))
	cli.Must(err)
	return c
}

func addIDFlag(c *cobra.Command) {
	c.Flags().String("id", "", "`ID` of the operation to approve; optional if you are logged in")
}

func addOutFlag(c *cobra.Command) {
	c.Flags().String("out", "", "output `directory` for the new key shares of a rekey, one file each")
}

// cancelCeremony prints one of two results. The server's warning decides, because the ceremony can
// complete at any time. Servers before 0.6.0 send no warning, so its status is read first.
func cancelCeremony(c *cobra.Command, path, canceled, nothingToCancel string) error {
	before, unreadable := cli.CallRoute(c, "read", path, nil, new(ceremonyView))
	if unreadable != nil && !errors.Is(unreadable, client.ErrDenied) {
		return unreadable
	}
	warned := cli.InterceptWarning(c, phrase.NothingToCancel)
	if err := cli.Call(c, "delete", path, nil, nil); err != nil {
		return err
	}
	wasIdle := unreadable == nil && !before.Started
	if *warned || wasIdle {
		return cli.Show(c, map[string]bool{"started": false, "canceled": false}, cli.Line(nothingToCancel))
	}
	return cli.Show(c, map[string]bool{"started": false, "canceled": true}, cli.Line(canceled))
}
