package rotation

import (
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

func (s *Store) routes() []engine.Route {
	// A policy changes secrets that its author may not write, and gives them to a webhook.
	write := engine.Handle(engine.Write, "rotation/policies/+", "write a rotation policy", s.writePolicy).Accepts(schema.OneOf("max_age_seconds", "renew_before_seconds")).
		AffectingFound(impact.Relabel|impact.Change|impact.Send, selectedByPolicy).
		Disclosing("Sends the current, new and previous values of matching secrets to a rotator webhook. " +
			"No capability on the secrets is needed. If the policy selects by labels, a caller who can change labels below its path decides which secrets match.")
	remove := engine.Handle(engine.Delete, "rotation/policies/+", "delete a rotation policy", deletePolicy).
		AffectingFound(impact.Relabel, selectedByPolicy)
	approve := engine.Handle(engine.Write, "rotation/approve/*", "approve a rotation exception for a secret", s.approve).
		Approving(s.checkApprover).Affecting(impact.Relabel, "{path}")
	preview := engine.Handle(engine.Write, "rotation/policies/+/preview", "show what writing a rotation policy would change", s.preview).AsReadOnly().
		Affecting(impact.Describe)
	write.Sudo, remove.Sudo, approve.Sudo, preview.Sudo = true, true, true, true
	return []engine.Route{
		preview, write, remove, approve,
		engine.Handle(engine.Read, "rotation/policies/+", "read a rotation policy", readPolicy),
		engine.Handle(engine.List, "rotation/policies", "list rotation policies", listPolicies),
		engine.Handle(engine.Read, "rotation/report", "report the age and next rotation of secrets", s.report).Affecting(impact.Describe),
		// Whoever may read what describes a secret may know these of it, and whoever may write it
		// may do the others.
		engine.Handle(engine.Read, "rotation/why/*", "explain which rotation policy applies to a secret", s.why).Affecting(impact.Describe),
		engine.Handle(engine.Read, "rotation/impact/*", "show which clients a rotation affects", s.impact).Affecting(impact.Describe),
		engine.Handle(engine.Write, "rotation/rotate/*", "rotate a secret now", s.rotate).AsExternal().
			AffectingFound(impact.Change, rotated),
		engine.Handle(engine.Write, "rotation/cancel/*", "cancel the rotation of a secret that is in progress", s.cancel).Affecting(impact.Change, "{path}"),
		engine.Handle(engine.Write, "rotation/finish/*", "end the grace period of a rotation without waiting for readers", s.endGrace).Affecting(impact.Change, "{path}"),
		engine.Handle(engine.Write, "rotation/pause/*", "pause or resume the rotation of a secret", s.setPause).Affecting(impact.Relabel, "{path}"),
		engine.Handle(engine.Write, "rotation/exceptions/*", "request a rotation exception for a secret", s.except).Accepts(schema.Requiring("reason", "expires")).
			Affecting(impact.Relabel, "{path}"),
		engine.Handle(engine.Delete, "rotation/exceptions/*", "remove the rotation exception of a secret", s.endException).Affecting(impact.Relabel, "{path}"),
	}
}

// named finds the secret of a request whose caller may see it, or change it. Others do not learn
// whether there is one.
func (s *Store) named(ctx context.Context, call *engine.Call, changes bool) (*secret, error) {
	tx, viewer := state.Whole(call.Tx), inventory.ViewerOf(ctx, call.Now)
	x, err := s.find(tx, call.Now, call.Path)
	item := s.inventory.Placeholder(tx.View, call.Path)
	if err == nil {
		item = x.Item
	}
	allowed, capability, path := viewer.Sees(item)
	if changes {
		capability = policy.Update
		allowed, path = viewer.Changes(item)
	}
	if !allowed {
		return nil, fault.New(fault.Denied, "permission denied: no policy allows %s on %q", capability, path)
	}
	if err == nil && x.FullyDeleted() && x.r.Id == "" && x.Compromised == nil {
		err = errNoSecret
	}
	return x, err
}

// told finds the secret of a call that asks about it.
func (s *Store) told(ctx context.Context, call *engine.Call) (*secret, error) {
	return s.named(ctx, call, false)
}

// changed finds the secret of a call that changes it.
func (s *Store) changed(ctx context.Context, call *engine.Call) (*secretTx, error) {
	x, err := s.named(ctx, call, true)
	return &secretTx{Store: s, secret: x}, err
}

func (s *Store) why(ctx context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationWhy, error) {
	x, err := s.told(ctx, call)
	if err != nil {
		return nil, err
	}
	out := new(conclavev1.RotationWhy)
	if out.State, err = s.describe(x); err != nil {
		return nil, err
	}
	if out.OverdueVariables, err = x.overdueVariables(s.Variables.For(call)); err != nil {
		return nil, err
	}
	inherited := x.rules.inherited(x.Item, x.schedule)
	for _, r := range x.rules {
		c := &conclavev1.RotationWhy_Candidate{Policy: r.RotationPolicy}
		switch {
		case r == inherited:
			c.Reason = "applies: its maximum age covers the variables of this directory"
		case !r.matches(x.Item):
			continue
		case !r.selects(x.Item):
			c.Reason = "does not apply: an earlier release stored it, so it ignores inherited labels and other spellings until it is saved again"
		case (x.rule.team != nil || inherited != nil) && r == x.rules.of(x.Item):
			c.Reason = "applies together with the team's schedule: the earlier due date takes precedence"
		case r != x.rule:
			c.Reason = "does not apply: " + x.rules.of(x.Item).Name + " " + x.rules.of(x.Item).prevails(r)
		default:
			c.Reason = "applies: it is the most specific policy that matches the secret"
			if x.obstacle() != "" {
				c.Reason += "; but its rotator " + r.Rotator + " cannot rotate it"
			}
			out.Policies = append([]*conclavev1.RotationWhy_Candidate{c}, out.Policies...)
			continue
		}
		out.Policies = append(out.Policies, c)
	}
	return out, nil
}

func (s *Store) impact(ctx context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationImpact, error) {
	x, err := s.told(ctx, call)
	if err != nil {
		return nil, err
	}
	return s.impactOf(x, false)
}

func (s *Store) impactOf(x *secret, compromised bool) (*conclavev1.RotationImpact, error) {
	out := new(conclavev1.RotationImpact)
	var err error
	if out.State, err = s.describe(x); err != nil {
		return nil, err
	}
	copied, err := x.copies()
	if err != nil {
		return nil, err
	}
	known, err := s.readers.Of(x.tx.View, x.Mount.Prefix+x.Name)
	if err != nil {
		return nil, err
	}
	for _, c := range copied {
		known.Current = append(known.Current, asReader(c))
	}
	out.Readers = s.readers.Messages(x.tx.View, known.Current)
	say := func(text string) { out.Advice = append(out.Advice, text) }
	switch {
	case x.rotator().Name == "" && !x.rule.rotates():
		say("No policy specifies a rotator, so this secret must be rotated manually. See 'conclave rotation policy --help' to set a rotator.")
	case x.rotator().Name == "":
		say("This secret cannot be rotated: " + x.rotator().Obstacle + ".")
	case x.Kind == engine.KindTransitKey:
		say("The key gets a new version. Earlier versions still decrypt and verify until you raise min_decryption_version.")
	case x.Alternates && compromised:
		say("Both accounts of the pair get new passwords in sequence, so the previous passwords stop working within seconds.")
	case x.Alternates:
		say("Two accounts alternate, so the previous password works until the next rotation.")
	case x.hasSteps():
		say("The target accepts only one password, so the previous password stops working immediately. With alternating accounts (alternate_username), it works until the next rotation.")
	case compromised:
		say("The previous value expires immediately, with no grace period.")
	case x.expectsProof() && x.schedule.Settings.Rotator == Overlap:
		say("The previous password works until all known programs have the new one. If a reader confirms no version, or there may be unknown ones, it works for at least " + graceText(x.rule) + ".")
	case len(copied) > 0:
		say("The readers of copies in other stores are unknown. The previous value remains readable until " + graceText(x.rule) + " after the rotation.")
		say("It remains readable longer if a synced copy lacks the new value. A copy without a sync is not updated.")
	case !known.Complete(x.Version):
		say("There may be more readers than are listed. The previous value remains readable until " + graceText(x.rule) + " after the rotation.")
	case !slices.ContainsFunc(known.Current, readers.Reader.Consumes):
		say("No client is known to have read the secret recently. The previous value remains readable until " + graceText(x.rule) + " after the rotation.")
	default:
		say("The previous value remains readable until all of these clients have confirmed the new value, for at most " + graceText(x.rule) + ".")
		if len(known.Restarting) > 0 {
			say("A client that signed off with the previous value may be restarting, so a rotation waits for it for " + span.String(readers.RestartTime) + ".")
		}
	}
	if compromised && x.Can&engine.EndSessions != 0 {
		say("The open sessions of the account are closed.")
	} else if compromised && x.KeepsSessions() {
		say("The password changes, but " + inventory.SessionsRemain + ".")
	}
	return out, err
}

func graceText(r *rule) string { return span.String(graceOf(r.RotationPolicy)) }

// rotate marks a compromised secret even if nothing can rotate it. It fails all the same then, so
// that no client reports a rotation.
func (s *Store) rotate(ctx context.Context, call *engine.Call, in *conclavev1.RotateRequest) (*conclavev1.RotationImpact, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	marks, rotator := in.Compromised && !in.DryRun, t.rotator()
	onHold := t.tx.View.OnHold(t.Mount.Prefix, "")
	if marks {
		if err := s.inventory.Mark(t.tx, t.now, t.Item, "", access.CallerOf(ctx).Name); err != nil {
			return nil, err
		}
		call.DescribeChange("marked %s as compromised", t.Path)
		call.Narrate("marked %s as leaked", journal.Title(t.Name))
		if t.KeepsSessions() {
			call.Warn("%s", inventory.SessionsRemain)
		}
	}
	switch {
	case rotator.Name == "" && marks:
		t.tx.Await(func(context.Context) ([]string, error) {
			return nil, fault.New(fault.Precondition, "the secret is marked as compromised until all its secret fields change, but it was not rotated: %s", rotator.Obstacle)
		})
	case rotator.Name == "" && t.values() != nil && !t.rule.rotates():
		return nil, fault.New(fault.Precondition, "no rotation policy specifies a rotator for this secret: create one (see 'conclave rotation policy --help'), or write the new value yourself")
	case rotator.Name == "":
		return nil, fault.New(fault.Precondition, "%s", rotator.Obstacle)
	case onHold && !marks:
		return nil, engine.ErrOnHold
	case !in.DryRun:
		t.r.Requested = true
		if err := t.begin(in.Compromised); err != nil {
			return nil, err
		}
		if onHold {
			t.tx.Await(func(context.Context) ([]string, error) {
				return nil, fault.New(fault.Precondition, "the secret is marked as compromised, but its rotation is on hold until the cut-over; rotate it in Vault now")
			})
		}
	}
	return s.impactOf(t.secret, in.Compromised)
}

// endGrace is for readers that will never confirm, such as killed programs.
func (s *Store) endGrace(ctx context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationEmpty, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	if t.r.Step != stepGrace {
		return nil, fault.New(fault.Precondition, "no rotation of this secret is in its grace period; see 'conclave rotation why %s'", advice.Quote(t.Path))
	}
	if held, err := t.heldByCopies(); err != nil {
		return nil, err
	} else if held {
		return nil, fault.New(fault.Precondition, "a synced copy lacks the new value, or got it too recently for its readers; check the sync, and try again later")
	}
	t.r.Until, t.r.Finishing = min(t.r.Until, t.now.Unix()), true
	return new(conclavev1.RotationEmpty), t.soon()
}
