package breakglass

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/order"
)

// proposal is an order as the command line states it.
type proposal struct {
	*conclavev1.OrderStatement
	expires cli.Duration
}

func newProposal(actions ...string) *proposal {
	return &proposal{&conclavev1.OrderStatement{Actions: actions}, cli.Duration(time.Hour)}
}

func (p *proposal) flags(c *cobra.Command) *cobra.Command {
	c.Flags().StringVar(&p.Incident, "incident", "", "incident or change `ID` to record in the audit log")
	c.Flags().StringVar(&p.Reason, "reason", "", "reason for the order")
	c.Flags().Var(&p.expires, "expires", "how long the order stays open for approval")
	return cli.WithYes(c)
}

func (p *proposal) emergencyFlag(c *cobra.Command) {
	c.Flags().BoolVar(&p.Emergency, "emergency", false, "require only one approval, and raise an alarm")
}

// give proposes the order, and signs it if the caller is an approver.
func (p *proposal) give(r responder) error {
	if p.Incident == "" || p.Reason == "" {
		return cli.Usagef("this operation creates an order, which requires --incident and --reason")
	}
	if !cli.MayAsk(r.Command) && !cli.HasYes(r.Command) && r.hasApproverCertificate() { // even a withdrawn order alerts people
		return cli.Confirm(r.Command, "This creates an order, and signs it with your certificate.")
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

func (r responder) hasApproverCertificate() bool {
	config, _ := cli.Config(r.Command) // the command has connected with it
	certificates, err := ca.ParseCertificates(config.Certificate)
	if err != nil || config.Token != "" {
		return false
	}
	holder, err := ca.Identify(certificates[0])
	return err == nil && r.isApprover(holder.Name+" (certificate ")
}

// signingText shows what is to be signed. Of an order to undo that is the other order, too.
func (r responder) signingText(o *conclavev1.Order) (string, error) {
	text := orderText(o)
	if id := o.Statement.Undoes; id != "" {
		undone, err := r.Order(r.Context(), id)
		if err != nil {
			return "", err
		}
		text = append(text, cli.Facts{{"Undoes", order.Summary(undone.Statement) + " (" + undone.Statement.Incident + ")"}})
	}
	return text.String() + "\nThis signs the order with your certificate.", nil
}

func (r responder) confirm(o *conclavev1.Order) error {
	text, err := r.signingText(o)
	if err != nil {
		return err
	}
	return cli.Confirm(r.Command, "%s", text)
}

func (r responder) sign(o *conclavev1.Order) error {
	o, err := r.Approve(r.Context(), o.Statement)
	if err != nil {
		return err
	}
	return r.show(o)
}

func (r responder) show(o *conclavev1.Order) error {
	text := orderText(o)
	if order.NeedsConfirmation(o) {
		r.addConfirmation(o)
		text = append(orderText(o), cli.ConfirmationText(o.Confirmation))
	}
	return cli.ShowMessage(r.Command, o, append(text, nextSteps(o)))
}

// addConfirmation reads an order that came without a confirmation, as that of a write or a list
// does. If the read fails, the order is shown as not verified.
func (r responder) addConfirmation(o *conclavev1.Order) {
	if o.Confirmation != nil {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), cli.ConfirmationTimeout)
	defer cancel()
	now, _ := r.Order(ctx, o.Statement.Id)
	o.Confirmation = now.GetConfirmation()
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
		return nil, errors.New("not found: no such order or incident; run `conclave breakglass list`")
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
			return fmt.Errorf("the incident has several matching orders; specify an order ID:\n%s", ordersText(fitting))
		}
		return run(r, append(fitting, all...)[0])
	})
}

func oneOrder(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("specify an order or incident; run `conclave breakglass list` to see them")
	}
	return cli.Positional("ORDER")(c, args)
}

func isPending(o *conclavev1.Order) bool { return o.State == order.Pending }

func breakGlassOrder() *cobra.Command {
	p := newProposal()
	c := &cobra.Command{
		Use: "order SELECTOR... --do ACTIONS", Short: "Propose and sign an emergency order", Args: cli.Positional("SELECTOR..."),
		Long: `Propose an emergency order, and sign it if you are an approver. The order takes
effect when it has enough approvals.

Actions:
  revoke       permanently revoke tokens, certificates, leases, SecretIDs
               and wrapping tokens
  disable      disable callers, roles, auth methods and mounts
  rotate       rotate secrets and static credentials without a grace period
  quarantine   deny the callers access to the secrets, overriding policies
  lock         serve only approvers in the namespace or cluster
  read-only    allow only approvers to write in the namespace or cluster
  seal         seal the cluster after the other actions, or after a minute

"conclave breakglass undo" lifts disable, quarantine, lock and read-only.

` + selectorHelp,
		Example: `  conclave breakglass order group=ci environment=prod --do revoke,disable,rotate --incident INC-42 --reason 'runner compromised'
  conclave breakglass order namespace=shop --do lock --emergency --incident INC-43 --reason 'data is leaving'`,
		RunE: responding(func(r responder, args []string) error {
			if len(p.Actions) == 0 {
				return cli.Usagef("--do is required, such as --do revoke,disable,rotate")
			}
			p.Selector = selectorOf(args)
			return p.give(r)
		}),
	}
	c.Flags().StringSliceVar(&p.Actions, "do", nil, "`actions` to run: revoke, disable, rotate, quarantine, lock, read-only, seal")
	c.Flags().Uint32Var(&p.Bound, "bound", 0, "reject the order if it has more than this `number` of targets when approved (default: twice the plan, plus 1000)")
	p.emergencyFlag(c)
	return p.flags(c)
}

// Approve reviews and signs the pending order with an ID, or that of an incident.
func Approve(c *cobra.Command, name string) error {
	return withOrder(isPending, func(r responder, o *conclavev1.Order) error {
		if err := r.confirm(o); err != nil {
			return err
		}
		return r.sign(o)
	})(c, []string{name})
}

func breakGlassWithdraw() *cobra.Command {
	return &cobra.Command{
		Use: "withdraw ORDER|INCIDENT", Short: "Withdraw your pending order", Args: oneOrder,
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
		Use: "undo ORDER|INCIDENT", Short: "Propose to undo the restrictions of an order", Args: oneOrder,
		Long: `Propose to undo the restrictions of an order. This lifts disable, quarantine,
locks and emergency access.

An undo requires as many approvals as the original order. Revocations and
rotations cannot be undone.`,
		Example: "  conclave breakglass undo INC-42 --reason 'the runners are rebuilt'",
		RunE: withOrder((*conclavev1.Order).GetInForce, func(r responder, o *conclavev1.Order) error {
			p.Undoes, p.Drill, p.Incident = o.Statement.Id, o.Statement.Drill, cmp.Or(p.Incident, o.Statement.Incident)
			return p.give(r)
		}),
	})
}

func breakGlassAccess() *cobra.Command {
	p, ttl := newProposal(order.Access), cli.Duration(time.Hour)
	c := &cobra.Command{
		Use: "access ROLE", Short: "Request emergency access through a token role", Args: cli.Positional("ROLE"),
		Long: `Request emergency access through a token role. The access has the policies that
the role allows.

After approval, run "conclave breakglass claim" to get the token. An alarm stays
raised for the duration of the access. Afterward, every secret that the token
read is rotated.`,
		Example: "  conclave breakglass access dba --ttl 30m --incident INC-44 --reason 'the shop database is down'",
		RunE: responding(func(r responder, args []string) error {
			p.Role, p.TtlSeconds = args[0], ttl.Seconds()
			return p.give(r)
		}),
	}
	c.Flags().Var(&ttl, "ttl", "duration of the access from approval, at most 1d")
	p.emergencyFlag(c)
	return p.flags(c)
}

var orderID = lazyregexp.New(`^[0-9a-f]{24}$`)

func breakGlassClaim() *cobra.Command {
	claim := func(r responder, id string) error {
		token, err := r.Claim(cli.IdempotentContext(r.Command), id)
		if err != nil {
			return err
		}
		return cli.Show(r.Command, map[string]string{"token": token}, cli.Line(token))
	}
	granted := func(o *conclavev1.Order) bool { return o.InForce && o.Statement.Role != "" }
	return cli.WithIdempotencyKey(&cobra.Command{
		Use: "claim ORDER|INCIDENT", Short: "Claim the token for approved emergency access (once)", Args: oneOrder,
		Example: "  export CONCLAVE_TOKEN=$(conclave breakglass claim INC-44)",
		RunE: func(c *cobra.Command, args []string) error {
			if orderID.MatchString(args[0]) { // it takes no right to list orders
				return responding(func(r responder, _ []string) error { return claim(r, args[0]) })(c, args)
			}
			return withOrder(granted, func(r responder, o *conclavev1.Order) error { return claim(r, o.Statement.Id) })(c, args)
		},
	})
}
