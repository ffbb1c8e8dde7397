// Package sync has the commands that copy secrets to other stores.
package sync

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

const (
	syncsPath  = "sys/sync"
	copiesPath = "sys/copies"
)

// Command returns "conclave sync".
func Command() *cobra.Command {
	c := cli.Group("sync", "Keep copies of secrets in AWS, Azure or Infisical",
		addCommand(), planCommand(), listCommand(), showCommand(), checkCommand(), pauseCommand(), resumeCommand(), removeCommand(), copiesCommand(), forgetCommand())
	c.Long = `Keep copies of KV secrets current in AWS Secrets Manager, Azure Key Vault or
Infisical. A sync changes only the copies that it created or took over.

Policies do not apply to a copy, and its reads are not in the audit log.`
	return c
}

// invocation is a command with its connection.
type invocation struct {
	*cobra.Command
	cluster *client.Client
}

// connected adapts a function of the first argument, which is empty if there is none.
func connected(run func(c invocation, argument string) error) func(*cobra.Command, []string) error {
	return cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
		return run(invocation{c, cluster}, strings.Join(args, ""))
	})
}

// done prints a confirmation whose format has the name as its only argument.
func (c invocation) done(name, format string) error {
	return cli.Show(c.Command, map[string]string{"name": name}, cli.Linef(format, cli.Printable(name)))
}

func action(verb, confirmation string) func(*cobra.Command, []string) error {
	return connected(func(c invocation, name string) error {
		if err := cli.Call(c.Command, "write", syncsPath+"/"+name+"/"+verb, nil, nil); err != nil {
			return err
		}
		return c.done(name, confirmation)
	})
}

func pauseCommand() *cobra.Command {
	return &cobra.Command{
		Use: "pause NAME", Short: "Pause a sync, or cancel its removal", Args: cli.Positional("NAME"),
		Example: "  conclave sync pause aws-prod",
		RunE:    action("pause", "Paused the sync %s. Its copies keep their values, and rotations wait for them."),
	}
}

func resumeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "resume NAME", Short: "Resume a paused sync", Args: cli.Positional("NAME"),
		Example: "  conclave sync resume aws-prod",
		RunE:    action("resume", "Resumed the sync %s."),
	}
}

func checkCommand() *cobra.Command {
	in := new(conclavev1.SyncCheckRequest)
	c := &cobra.Command{
		Use: "check NAME", Short: "Check the copies of a sync for drift", Args: cli.Positional("NAME"),
		Long: `Compare each copy with its secret, as the cluster does every hour. The command
exits with code 2 unless all copies are current.`,
		Example: "  conclave sync check aws-prod --repair",
		RunE: connected(func(c invocation, name string) error {
			if err := cli.Call(c.Command, "write", syncsPath+"/"+name+"/check", in, nil); err != nil {
				return err
			}
			return c.showStatus(name, true)
		}),
	}
	c.Flags().BoolVar(&in.Repair, "repair", false, "overwrite the copies that have drifted")
	return c
}

func removeCommand() *cobra.Command {
	in := new(conclavev1.SyncRemoveRequest)
	c := &cobra.Command{
		Use: "delete NAME", Short: "Delete a sync", Args: cli.Positional("NAME"),
		Long: `Delete a sync. Its copies stay in the store and are listed as unmanaged, unless
you pass --delete-copies.`,
		Example: "  conclave sync delete aws-prod --delete-copies",
		RunE:    connected(func(c invocation, name string) error { return c.remove(name, in) }),
	}
	c.Flags().BoolVar(&in.DeleteCopies, "delete-copies", false, "delete the copies, including originals that were taken over")
	return cli.WithYes(c)
}

func (c invocation) remove(name string, in *conclavev1.SyncRemoveRequest) error {
	status, err := c.status(name)
	if err != nil {
		return err
	}
	before, err := c.copies(&conclavev1.SecretCopiesRequest{Sync: name})
	if err != nil {
		return err
	}
	effect := "stops updating"
	if in.DeleteCopies {
		effect = "deletes"
		c.warnOfDeletion(status.Sync.Destination.Store, before)
	}
	if err := cli.Confirm(c.Command, "This removes the sync %s, and %s its copies in %s (%d).", name, effect, status.Location, len(before)); err != nil {
		return err
	}
	if err := cli.Call(c.Command, "delete", syncsPath+"/"+name, in, nil); err != nil {
		return err
	}
	if _, err := c.await(name); !errors.Is(err, client.ErrNotFound) {
		return cmp.Or(err, fmt.Errorf("the sync is not removed yet; see 'conclave sync show %s', or remove it without --delete-copies", advice.Quote(name)))
	}
	after, err := c.copies(&conclavev1.SecretCopiesRequest{Path: status.Sync.Path})
	if err != nil {
		return err
	}
	managed := map[string]bool{}
	for _, x := range before {
		managed[x.Id] = true
	}
	left := len(slices.DeleteFunc(after, func(x *conclavev1.SecretCopy) bool { return !managed[x.Id] }))
	return cli.Show(c.Command, map[string]any{"name": name, "unmanaged": left}, cli.Linef("Removed the sync %s. Copies that remain in the store: %d.", name, left))
}

var recovery = map[string]string{
	"aws":       "AWS can restore a deleted secret for 30 days.",
	"azure":     "Azure can recover a deleted secret during the retention period of the key vault.",
	"infisical": "Infisical deletes secrets immediately.",
}

// warnOfDeletion names the originals, because their readers may not know about the sync.
func (c invocation) warnOfDeletion(store string, all []*conclavev1.SecretCopy) {
	originals := slices.DeleteFunc(slices.Clone(all), func(x *conclavev1.SecretCopy) bool { return !x.Original || x.State == "conflict" })
	if len(originals) > 0 {
		c.PrintErrf("This also deletes %s that the sync took over:\n", cli.Plural(len(originals), "original"))
	}
	for _, x := range originals {
		c.PrintErrf("  %s\n", cli.Printable(x.Name))
	}
	c.PrintErrln(recovery[store])
}
