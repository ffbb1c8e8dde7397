package main

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/order"
)

// proposal is an order as the command line states it.
type proposal struct {
	*conclavev1.OrderStatement
	expires period
}

func newProposal(actions ...string) *proposal {
	return &proposal{&conclavev1.OrderStatement{Actions: actions}, period(time.Hour)}
}

func (p *proposal) flags(c *cobra.Command) *cobra.Command {
	c.Flags().StringVar(&p.Incident, "incident", "", "the `id` of the incident or change, under which all is audited")
	c.Flags().StringVar(&p.Reason, "reason", "", "why the order is given")
	c.Flags().Var(&p.expires, "expires", "how long the order waits for its approvals")
	return withYes(c)
}

func (p *proposal) emergencyFlag(c *cobra.Command) {
	c.Flags().BoolVar(&p.Emergency, "emergency", false, "one approver is enough; raises an alarm")
}

// give proposes the order, and signs it if the caller is an approver.
func (p *proposal) give(r responder) error {
	if p.Incident == "" || p.Reason == "" {
		return usage("this takes an order, and an order needs --incident and --reason")
	}
	p.Expires = timestamppb.New(time.Now().Add(time.Duration(p.expires)).Truncate(time.Second))
	o, err := r.Propose(r.Context(), p.OrderStatement)
	if err != nil {
		return err
	}
	if !r.isApprover(o.Statement.Proposer) {
		return r.show(o)
	}
	if err := r.confirm(o); err != nil {
		_, failed := r.Withdraw(r.Context(), o.Statement.Id)
		return cmp.Or(failed, err)
	}
	return r.sign(o)
}

// isApprover is false for who may not know the approvers.
func (r responder) isApprover(proposer string) bool {
	now, _ := r.Readiness(r.Context())
	return slices.ContainsFunc(now.GetSettings().GetApprovers(), func(a *conclavev1.BreakGlassSettings_Approver) bool {
		return strings.HasPrefix(proposer, a.Name+" (certificate ")
	})
}

// confirm shows what is to be signed. Of an order to undo that is the other order, too.
func (r responder) confirm(o *conclavev1.Order) error {
	text := orderText(o)
	if id := o.Statement.Undoes; id != "" {
		undone, err := r.Order(r.Context(), id)
		if err != nil {
			return err
		}
		text = append(text, facts{{"It lifts", order.Summary(undone.Statement) + " (" + undone.Statement.Incident + ")"}})
	}
	return confirm(r.Command, "%s\nYou sign this order with your certificate.", text)
}

func (r responder) sign(o *conclavev1.Order) error {
	o, err := r.Approve(r.Context(), o.Statement)
	if err != nil {
		return err
	}
	return r.show(o)
}

func (r responder) show(o *conclavev1.Order) error {
	return showMessage(r.Command, o, append(orderText(o), nextSteps(o)))
}

// named returns the order with an id, or those of an incident, the newest first.
func (r responder) named(name string) ([]*conclavev1.Order, error) {
	if orderID.MatchString(name) {
		if o, err := r.Order(r.Context(), name); !errors.Is(err, client.ErrNotFound) {
			return []*conclavev1.Order{o}, err
		}
	}
	all, err := r.Orders(r.Context())
	if err != nil {
		return nil, err
	}
	found := slices.DeleteFunc(all.Orders, func(o *conclavev1.Order) bool { return o.Statement.Incident != name })
	if len(found) == 0 {
		return nil, errors.New("not found: there is no such order or incident; `conclave breakglass list` shows them")
	}
	return found, nil
}

// withOrder runs a command on the order that its argument names. Of an incident that is the one
// that fits, or else the newest.
func withOrder(fits func(*conclavev1.Order) bool, run func(responder, *conclavev1.Order) error) func(*cobra.Command, []string) error {
	return responding(func(r responder, args []string) error {
		all, err := r.named(args[0])
		if err != nil {
			return err
		}
		fitting := slices.DeleteFunc(slices.Clone(all), func(o *conclavev1.Order) bool { return !fits(o) })
		if len(fitting) > 1 {
			return fmt.Errorf("the incident has several such orders; name one by its id:\n%s", ordersText(fitting))
		}
		return run(r, append(fitting, all...)[0])
	})
}

func oneOrder(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("name an order or its incident; `conclave breakglass list` shows them")
	}
	return positional("ORDER")(c, args)
}

func isPending(o *conclavev1.Order) bool { return o.State == order.Pending }

func breakGlassOrder() *cobra.Command {
	p := newProposal()
	c := &cobra.Command{
		Use: "order SELECTOR... --do ACTIONS", Short: "Propose an order, and sign it", Args: positional("SELECTOR..."),
		Long: `Propose an order, and sign it if you are an approver. It takes effect with its last approval.

  revoke       tokens, certificates, leases, secret ids and wrapped answers, for good
  disable      callers, roles, auth methods and mounts, until undo
  rotate       secrets and static credentials, without grace
  quarantine   deny these callers these secrets, whatever policies say, until undo
  lock         serve only approvers in the namespace or cluster, until undo
  read-only    let only approvers write there, until undo
  seal         the cluster, after the other actions or a minute

` + selectorHelp,
		Example: `  conclave breakglass order group=ci environment=prod --do revoke,disable,rotate --incident INC-42 --reason 'runner compromised'
  conclave breakglass order namespace=shop --do lock --emergency --incident INC-43 --reason 'data is leaving'`,
		RunE: responding(func(r responder, args []string) error {
			if len(p.Actions) == 0 {
				return usage("say what to do, such as --do revoke,disable,rotate")
			}
			p.Selector = selectorOf(args)
			return p.give(r)
		}),
	}
	c.Flags().StringSliceVar(&p.Actions, "do", nil, "the `actions`")
	c.Flags().Uint32Var(&p.Bound, "bound", 0, "refuse the order if it has more than this `number` of targets by its approval (default twice the plan, and 1000)")
	p.emergencyFlag(c)
	return p.flags(c)
}

func breakGlassApprove() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "approve ORDER|INCIDENT", Short: "Show an order, and sign it with your certificate", Args: oneOrder,
		Example: "  conclave breakglass approve INC-42",
		RunE: withOrder(isPending, func(r responder, o *conclavev1.Order) error {
			if err := r.confirm(o); err != nil {
				return err
			}
			return r.sign(o)
		}),
	})
}

func breakGlassWithdraw() *cobra.Command {
	return &cobra.Command{
		Use: "withdraw ORDER|INCIDENT", Short: "Take back an order of yours that is not approved yet", Args: oneOrder,
		Example: "  conclave breakglass withdraw INC-42",
		RunE: withOrder(isPending, func(r responder, o *conclavev1.Order) error {
			o, err := r.Withdraw(r.Context(), o.Statement.Id)
			if err != nil {
				return err
			}
			return r.show(o)
		}),
	}
}

func breakGlassUndo() *cobra.Command {
	p := newProposal(order.Undo)
	return p.flags(&cobra.Command{
		Use: "undo ORDER|INCIDENT", Short: "Propose to lift what an order has in force", Args: oneOrder,
		Long: `Propose to lift what an order has in force: disable, quarantine, locks and emergency access.

It needs as many approvals as the order did. What is revoked or rotated stays so.`,
		Example: "  conclave breakglass undo INC-42 --reason 'the runners are rebuilt'",
		RunE: withOrder((*conclavev1.Order).GetInForce, func(r responder, o *conclavev1.Order) error {
			p.Undoes, p.Drill, p.Incident = o.Statement.Id, o.Statement.Drill, cmp.Or(p.Incident, o.Statement.Incident)
			return p.give(r)
		}),
	})
}

func breakGlassAccess() *cobra.Command {
	p, ttl := newProposal(order.Access), period(time.Hour)
	c := &cobra.Command{
		Use: "access ROLE", Short: "Ask for emergency access by a token role", Args: positional("ROLE"),
		Long: `Ask for emergency access with the policies that a token role allows.

Once it is approved, "conclave breakglass claim" prints the token. An alarm lasts as long as the access, and
every secret that the token has read is rotated afterwards.`,
		Example: "  conclave breakglass access dba --for 30m --incident INC-44 --reason 'the shop database is down'",
		RunE: responding(func(r responder, args []string) error {
			p.Role, p.TtlSeconds = args[0], ttl.seconds()
			return p.give(r)
		}),
	}
	c.Flags().Var(&ttl, "for", "how long it lasts from its approval, a day at most")
	p.emergencyFlag(c)
	return p.flags(c)
}

var orderID = regexp.MustCompile(`^[0-9a-f]{24}$`)

func breakGlassClaim() *cobra.Command {
	claim := func(r responder, id string) error {
		token, err := r.Claim(once(r.Command), id)
		if err != nil {
			return err
		}
		return show(r.Command, map[string]string{"token": token}, line(token))
	}
	granted := func(o *conclavev1.Order) bool { return o.InForce && o.Statement.Role != "" }
	return givenOnce(&cobra.Command{
		Use: "claim ORDER|INCIDENT", Short: "Print the token of your approved emergency access, once", Args: oneOrder,
		Example: "  export CONCLAVE_TOKEN=$(conclave breakglass claim INC-44)",
		RunE: func(c *cobra.Command, args []string) error {
			if orderID.MatchString(args[0]) { // it takes no right to list orders
				return responding(func(r responder, _ []string) error { return claim(r, args[0]) })(c, args)
			}
			return withOrder(granted, func(r responder, o *conclavev1.Order) error { return claim(r, o.Statement.Id) })(c, args)
		},
	})
}
