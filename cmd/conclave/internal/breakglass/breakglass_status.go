package breakglass

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/order"
)

func isUnfinished(o *conclavev1.Order) bool { return isPending(o) || o.State == order.Running }

func isResidual(o *conclavev1.Order) bool { return o.State == order.Residual }

func hasTargets(o *conclavev1.Order) bool {
	return len(o.Counts) > 0 && (isUnfinished(o) || isResidual(o) || o.State == order.Done)
}

func breakGlassList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List orders, newest first", Args: cli.Positional(), Example: "  conclave breakglass list",
		RunE: responding(func(r responder, _ []string) error {
			all, err := r.Orders(r.Context())
			if err != nil {
				return err
			}
			return cli.ShowMessage(r.Command, all, ordersText(all.Orders))
		}),
	}
}

func breakGlassStatus() *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use: "status ORDER|INCIDENT", Short: "Show the progress of an order", Args: oneOrder,
		Long: `Show the progress of an order.

A partitioned node does not learn of an order, and can serve stale reads. The
command names each node that has not confirmed the order. Stop the process of
each such node. With --wait, the exit code is 2 until all nodes have confirmed.`,
		Example: "  conclave breakglass status INC-42 --wait",
		RunE: withOrder(func(o *conclavev1.Order) bool { return isUnfinished(o) || isResidual(o) }, func(r responder, o *conclavev1.Order) error {
			if wait {
				return r.await(o)
			}
			return r.show(o)
		}),
	}
	c.Flags().BoolVar(&wait, "wait", false, "wait for the order to finish; exit with code 2 if it does not run, a node has not confirmed it, or a target is failed, manual or residual")
	return c
}

// forPeople are the commands without which targets of a kind are never done.
var forPeople = map[string]string{"root-key": "conclave operator rekey start", "authority": "conclave operator ca finish"}

func (r responder) await(o *conclavev1.Order) error {
	if isResidual(o) { // a list does not show that a residual credential was just revoked
		var err error
		if o, err = r.Order(r.Context(), o.Statement.Id); err != nil {
			return err
		}
	}
	for told := ""; isUnfinished(o); time.Sleep(250 * time.Millisecond) {
		progress := fmt.Sprintf("%s, %d of %d targets left", o.State, order.Count(o.Counts, order.Planned, order.Waiting), order.Count(o.Counts))
		for _, c := range o.Counts {
			if ask := forPeople[c.Kind]; ask != "" && c.Status != order.Done && !isPending(o) {
				progress += "; waiting for `" + ask + "`"
			}
		}
		if progress != told {
			r.PrintErrln(progress)
			told = progress
		}
		switch now, err := r.Order(r.Context(), o.Statement.Id); {
		case err == nil:
			o = now
		case errors.Is(err, client.ErrSealed) && slices.Contains(o.Statement.Actions, order.Seal):
			return r.showSealed(o)
		default:
			return err
		}
	}
	switch err := r.show(o); {
	case err != nil:
		return err
	case o.State != order.Done || order.Count(o.Counts, order.Failed, order.Manual) > 0:
		return cli.ErrReported
	case order.NeedsConfirmation(o):
		return cli.RequireConfirmation(o.Confirmation)
	}
	return nil
}

// showSealed replaces the order's last confirmation with that of the seal.
func (r responder) showSealed(o *conclavev1.Order) error {
	o.Confirmation = nil
	if status := cli.ConfirmedStatus(r.Command); status.GetSealed() {
		o.Confirmation = status.GetConfirmation()
	}
	headline := cli.Line("The cluster is sealed. The order continues after `conclave operator unseal`.")
	if err := cli.ShowMessage(r.Command, o, cli.Sections{headline, cli.ConfirmationText(o.Confirmation)}); err != nil {
		return err
	}
	return cli.RequireConfirmation(o.Confirmation)
}

func breakGlassResume() *cobra.Command {
	return &cobra.Command{
		Use: "resume ORDER|INCIDENT", Short: "Retry the unfinished targets of an order", Args: oneOrder,
		Long: `Retry the unfinished targets of an order.

Orders continue automatically, even after a node fails. This command retries
databases immediately, repeats failed rotations, and detects secrets that were
replaced manually.`,
		Example: "  conclave breakglass resume INC-42",
		RunE: withOrder(hasTargets, func(r responder, o *conclavev1.Order) error {
			o, err := r.Resume(r.Context(), o.Statement.Id)
			if err != nil {
				return err
			}
			return r.show(o)
		}),
	}
}

func breakGlassAccept() *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "accept ORDER|INCIDENT --reason TEXT", Short: "Accept the residual targets of an order", Args: oneOrder,
		Long: `Accept the residual targets of an order, so that it can finish.

A residual target is a previous value that may still work outside the cluster,
or a credential that a selected caller created. Revoke the credentials that you
do not recognize first, because this command accepts all that are left.

Only an approver can accept the risk. The timeline records who did, and why.`,
		Example: "  conclave breakglass accept INC-42 --reason 'the vendor confirmed the revocation'",
		RunE: withOrder(isResidual, func(r responder, o *conclavev1.Order) error {
			if reason == "" {
				return cli.Usagef("--reason is required")
			}
			all, err := r.Targets(r.Context(), o.Statement.Id)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(all, func(t *conclavev1.OrderTarget) bool { return t.Status != order.Residual })
			if isResidual(o) || len(all) > 0 { // or else the cluster says why not
				if err := cli.Confirm(r.Command, "%s\nThis accepts that these targets may still work.", targetsText(all)); err != nil {
					return err
				}
			}
			if o, err = r.Accept(r.Context(), o.Statement.Id, reason); err != nil {
				return err
			}
			return r.show(o)
		}),
	}
	c.Flags().StringVar(&reason, "reason", "", "why the remaining risk is acceptable")
	return cli.WithYes(c)
}

func breakGlassTargets() *cobra.Command {
	var open bool
	c := &cobra.Command{
		Use: "targets ORDER|INCIDENT", Short: "List the targets of an order and their status", Args: oneOrder,
		Example: "  conclave breakglass targets INC-42 --open",
		RunE: withOrder(hasTargets, func(r responder, o *conclavev1.Order) error {
			all, err := r.Targets(r.Context(), o.Statement.Id)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(all, func(t *conclavev1.OrderTarget) bool {
				return open && (t.Status == order.Done || t.Status == order.Skipped || t.Status == order.Accepted)
			})
			return cli.ShowMessage(r.Command, &conclavev1.OrderTargets{Targets: all}, targetsText(all))
		}),
	}
	c.Flags().BoolVar(&open, "open", false, "list only unfinished targets")
	return c
}

func breakGlassTimeline() *cobra.Command {
	type event struct {
		Time     time.Time `json:"time"`
		Incident string    `json:"incident"`
		Order    string    `json:"order"`
		Event    string    `json:"event"`
		Detail   string    `json:"detail"`
	}
	return &cobra.Command{
		Use: "timeline ORDER|INCIDENT", Short: "Show the timeline of an incident", Args: oneOrder,
		Example: "  conclave breakglass timeline INC-42 -o json > INC-42.json",
		RunE: responding(func(r responder, args []string) error {
			orders, err := r.named(args[0])
			if err != nil {
				return err
			}
			var all []event
			for _, o := range orders {
				for _, e := range o.Timeline {
					all = append(all, event{e.Time.AsTime(), o.Statement.Incident, o.Statement.Id, e.Event, e.Detail})
				}
			}
			slices.SortStableFunc(all, func(a, b event) int { return a.Time.Compare(b.Time) })
			t := cli.NewTable("TIME", "ORDER", "EVENT", "DETAIL")
			for _, e := range all {
				t.Add(cli.FormatTime(e.Time), e.Order, e.Event, e.Detail)
			}
			return cli.Show(r.Command, all, t)
		}),
	}
}
