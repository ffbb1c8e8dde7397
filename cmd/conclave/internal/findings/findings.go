// Package findings has the commands for the secrets that scans reported to the cluster.
package findings

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// Command returns "conclave findings".
func Command() *cobra.Command {
	c := cli.Group("findings", "Track the plaintext secrets that scans found", listCommand(), showCommand(), closeCommand(), reopenCommand(), acceptCommand(), sourceCommand())
	c.Long = `Track the plaintext secrets that scans found.

"conclave scan --report SOURCE" files findings under a registered source. The
cluster compares them with the credentials of the namespace:

  live       a stored credential has this value; rotate it
  outdated   the value was replaced, and the copy remains
  unmanaged  no stored credential has this value
  accepted   two people accepted the risk for some time
  gone       a complete scan no longer found it, and it is not live
  open       it was not compared, or you may not know the result

A leak stays open until the credential is replaced or revoked, or until a person
closes it. Deleting the file does not close it.`
	return c
}

// run connects before it calls a command's function.
func run(do func(c *cobra.Command, findings client.Findings, args []string) error) func(*cobra.Command, []string) error {
	return cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
		return do(c, cluster.Findings(), args)
	})
}

// byUrgency orders the states in a list.
var byUrgency = []string{"live", "unmanaged", "open", "outdated", "accepted", "gone"}

func listCommand() *cobra.Command {
	request := new(conclavev1.FindingsRequest)
	c := &cobra.Command{
		Use: "list", Short: "List findings, the live ones first", Args: cli.Positional(),
		Example: "  conclave findings list\n  conclave findings list --state live --source shop",
		RunE: run(func(c *cobra.Command, findings client.Findings, _ []string) error {
			all, err := findings.List(c.Context(), request)
			if err != nil {
				return err
			}
			slices.SortStableFunc(all.Findings, func(a, b *conclavev1.Finding) int {
				return cmp.Or(slices.Index(byUrgency, a.State)-slices.Index(byUrgency, b.State), cmp.Compare(a.Source, b.Source),
					cmp.Compare(a.Place.GetPath(), b.Place.GetPath()), cmp.Compare(a.Place.GetLine(), b.Place.GetLine()))
			})
			return cli.ShowMessage(c, all, listText(all))
		}),
	}
	c.Flags().StringVar(&request.State, "state", "", "list only this `state`: live, unmanaged, open, outdated, accepted, gone, or all; by default all but closed leaks that are gone")
	c.Flags().StringVar(&request.Leak, "leak", "", "list only this leak `status`: open, closed or unknown")
	c.Flags().StringVar(&request.Source, "source", "", "list only the findings of this `source`")
	c.Flags().StringVar(&request.Class, "class", "", "list only this `class`, such as api-key")
	return c
}

func showCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show ID", Short: "Show a finding and how to fix it", Args: cli.Positional("ID"),
		Example: "  conclave findings show 3f0c9a51b7d24e6688aa0b1c",
		RunE: run(func(c *cobra.Command, findings client.Findings, args []string) error {
			f, err := findings.Get(c.Context(), args[0])
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, f, findingText(c, f))
		}),
	}
}

func acceptCommand() *cobra.Command {
	var reason string
	var until cli.Time
	var end bool
	c := &cobra.Command{
		Use: "accept ID", Short: "Request that the risk of a finding is accepted", Args: cli.Positional("ID"),
		Long: `Request that the risk of a finding is accepted.

The acceptance takes effect when another person approves it, and lasts until it
expires. It does not cover a finding that becomes live later.`,
		Example: "  conclave findings accept 3f0c9a51b7d24e6688aa0b1c --reason 'a test fixture' --until 2027-03-31\n  conclave findings accept 3f0c9a51b7d24e6688aa0b1c --end",
		PreRunE: func(*cobra.Command, []string) error {
			if noTime := time.Time(until).IsZero(); end != (reason == "") || end != noTime {
				return cli.Usagef("specify --reason and --until, or only --end")
			}
			return nil
		},
		RunE: run(func(c *cobra.Command, findings client.Findings, args []string) error {
			if end {
				if err := findings.EndAcceptance(c.Context(), args[0]); err != nil {
					return err
				}
				return cli.Show(c, map[string]bool{"ended": true}, cli.Linef("Removed the acceptance of the finding %s.", args[0]))
			}
			a, err := findings.Accept(c.Context(), args[0], &conclavev1.FindingAcceptance{Reason: reason, Expires: timestamppb.New(time.Time(until))})
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, a, cli.Linef("Requested the acceptance. Another person must approve it: %s", cli.CommandLine(c, "approval approve --kind finding "+advice.Quote(args[0]))))
		}),
	}
	c.Flags().StringVar(&reason, "reason", "", "why the finding is not fixed")
	c.Flags().Var(&until, "until", "when the acceptance expires")
	c.Flags().BoolVar(&end, "end", false, "remove the acceptance")
	return c
}

// Approve reviews and approves another person's request to accept a finding.
func Approve(c *cobra.Command, id string) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	findings := cluster.Findings()
	f, err := findings.Get(c.Context(), id)
	if err != nil {
		return err
	}
	a := f.Acceptance
	if a == nil {
		return errors.New("nobody has requested to accept this finding, or you lack sudo on sys/findings")
	}
	if err := cli.Confirm(c, "%s requests to accept the %s finding in %s until %s: %s",
		cli.Printable(a.RequestedBy), f.State, placeOf(f), timeOf(a.Expires), cli.Printable(a.Reason)); err != nil {
		return err
	}
	if a, err = findings.Approve(c.Context(), f.Id, &conclavev1.FindingAcceptance{Reason: a.Reason, Expires: a.Expires}); err != nil {
		return err
	}
	return cli.ShowMessage(c, a, cli.Linef("The finding %s is accepted until %s.", f.Id, timeOf(a.Expires)))
}
