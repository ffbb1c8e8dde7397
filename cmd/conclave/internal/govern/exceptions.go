package govern

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func crossings() *cobra.Command {
	return &cobra.Command{
		Use: "crossings", Short: "List identities that reach across environments", Args: cli.Positional(),
		Long: `List the identities that reach across environments, and the exceptions. Narrow
their policies, or run "conclave access exception request".`,
		Example: "  conclave access crossings",
		RunE: run(func(c *cobra.Command, api client.Access, _ []string) error {
			r, err := api.Crossings(c.Context())
			if err != nil {
				return err
			}
			t := cli.NewTable("IDENTITY", "NAMESPACE", "ENVIRONMENTS", "EXCEPTION", "EXAMPLES")
			for _, x := range r.Crossings {
				examples := commas(x.Examples)
				if x.Administrator {
					examples = "everything, as an administrator"
				}
				t.Add(x.Identity, x.Namespace, commas(x.Environments), cmp.Or(x.Exception.GetId(), "none"), examples)
			}
			exceptions := cli.NewTable("EXCEPTION", "IDENTITY", "ENVIRONMENTS", "EXPIRES", "APPROVED BY", "REASON")
			for _, e := range r.Exceptions {
				exceptions.Add(e.Id, e.Identity, commas(e.Environments), timeOf(e.Expires), cmp.Or(e.ApprovedBy, "(pending)"), e.Reason)
			}
			return cli.ShowMessage(c, r, cli.Sections{
				t.Or(cli.Line("No identity reaches across environments.")), exceptions.Or(list{}), notCovered(r.NotCovered),
			})
		}),
	}
}

func exceptionCommand() *cobra.Command {
	return cli.Group("exception", "Accept that an identity reaches across environments", requestException(), deleteException())
}

func requestException() *cobra.Command {
	request := new(conclavev1.AccessException)
	var until cli.Time
	c := &cobra.Command{
		Use: "request IDENTITY", Short: "Request an exception for an identity, role or group", Args: cli.Positional("IDENTITY"),
		Example: "  conclave access exception request group:sre --env dev,prod --until 180d \\\n    --reason 'on call' --approver group:security",
		RunE: run(func(c *cobra.Command, api client.Access, args []string) error {
			request.Identity, request.Expires = args[0], timestamppb.New(cli.StdTime(until))
			e, err := api.RequestException(c.Context(), request)
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, e, cli.Linef("Requested an exception for %s. An approver must run: conclave approval approve --kind access %s", cli.Printable(e.Identity), advice.Quote(e.Id)))
		}),
	}
	c.Flags().StringSliceVar(&request.Environments, "env", nil, "`environments` that the identity may reach")
	c.Flags().StringVar(&request.Reason, "reason", "", "why the identity needs them")
	c.Flags().Var(&until, "until", "when the exception expires, within one year")
	c.Flags().StringSliceVar(&request.Approvers, "approver", nil, "`name` of a person or group that can approve; repeatable")
	cli.NamesPeople(c, "approver")
	for _, name := range []string{"env", "reason", "until", "approver"} {
		cli.Must(c.MarkFlagRequired(name))
	}
	return c
}

// findException returns the exception with an ID, or the only one of an identity that fits.
func findException(c *cobra.Command, api client.Access, name string, onlyPending bool) (*conclavev1.AccessException, error) {
	r, err := api.Crossings(c.Context())
	if err != nil {
		return nil, err
	}
	found := slices.DeleteFunc(r.Exceptions, func(e *conclavev1.AccessException) bool {
		return e.Id != name && (e.Identity != name || onlyPending && e.ApprovedBy != "")
	})
	if len(found) != 1 {
		return nil, fmt.Errorf("%d exceptions match %q; specify an ID from 'conclave access crossings'", len(found), name)
	}
	return found[0], nil
}

// ApproveException reviews and approves the access exception with an ID, or that of an identity.
func ApproveException(c *cobra.Command, name string) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	api := cluster.Access()
	e, err := findException(c, api, name, true)
	if err != nil {
		return err
	}
	terms := cli.Printable(fmt.Sprintf("%s reaches %s until %s", e.Identity, commas(e.Environments), timeOf(e.Expires)))
	if err := cli.Confirm(c, "This accepts that %s. The reason of %q is %q.", terms, e.RequestedBy, e.Reason); err != nil {
		return err
	}
	if e, err = api.ApproveException(c.Context(), e.Id); err != nil {
		return err
	}
	return cli.ShowMessage(c, e, cli.Linef("Approved that %s.", terms))
}

func deleteException() *cobra.Command {
	return &cobra.Command{
		Use: "delete EXCEPTION", Short: "Delete an exception, by its ID or identity", Args: cli.Positional("EXCEPTION"),
		Example: "  conclave access exception delete group:sre",
		RunE: run(func(c *cobra.Command, api client.Access, args []string) error {
			e, err := findException(c, api, args[0], false)
			if err != nil {
				return err
			}
			if err := api.DeleteException(c.Context(), e.Id); err != nil {
				return err
			}
			return cli.ShowMessage(c, e, cli.Linef("Deleted the exception for %s.", cli.Printable(e.Identity)))
		}),
	}
}
