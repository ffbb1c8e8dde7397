package rotation

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

func (s *Store) routes() []engine.Route {
	// A policy changes secrets that its author may not write, and gives them to a webhook.
	write := engine.Handle(engine.Write, "rotation/policies/+", "write a rotation policy", writePolicy).Accepts(schema.OneOf("max_age_seconds", "renew_before_seconds"))
	remove := engine.Handle(engine.Delete, "rotation/policies/+", "delete a rotation policy", deletePolicy)
	approve := engine.Handle(engine.Write, "rotation/approve/*", "approve a rotation exception for a secret", s.approve)
	write.Sudo, remove.Sudo, approve.Sudo = true, true, true
	return []engine.Route{
		write, remove, approve,
		engine.Handle(engine.Read, "rotation/policies/+", "read a rotation policy", readPolicy),
		engine.Handle(engine.List, "rotation/policies", "list rotation policies", listPolicies),
		engine.Handle(engine.Read, "rotation/report", "report the age and next rotation of secrets", s.report),
		// Whoever may read what describes a secret may know these of it, and whoever may write it
		// may do the others.
		engine.Handle(engine.Read, "rotation/why/*", "explain which rotation policy applies to a secret", s.why),
		engine.Handle(engine.Read, "rotation/impact/*", "show which clients a rotation affects", s.impact),
		engine.Handle(engine.Write, "rotation/rotate/*", "rotate a secret now", s.rotate),
		engine.Handle(engine.Write, "rotation/pause/*", "pause or resume the rotation of a secret", s.pause),
		engine.Handle(engine.Write, "rotation/exceptions/*", "request a rotation exception for a secret", s.except).Accepts(schema.Requiring("reason", "expires")),
		engine.Handle(engine.Delete, "rotation/exceptions/*", "remove the rotation exception of a secret", s.endException),
	}
}

// named finds the secret of a call whose caller has a capability there. Others do not hear whether
// there is one.
func (s *Store) named(ctx context.Context, call *engine.Call, capability policy.Capability) (*secret, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if x == nil {
		return nil, err
	}
	if !x.permits(ctx, capability) {
		return nil, fault.New(fault.Denied, "permission denied: no policy allows %s on %q", capability, x.judged(capability))
	}
	if err == nil && x.index.Gone {
		err = errNoSecret
	}
	return x, err
}

// told finds the secret of a call that asks about it.
func (s *Store) told(ctx context.Context, call *engine.Call) (*secret, error) {
	return s.named(ctx, call, policy.Read)
}

// changed finds the secret of a call that changes it.
func (s *Store) changed(ctx context.Context, call *engine.Call) (*turn, error) {
	x, err := s.named(ctx, call, policy.Update)
	return &turn{Store: s, secret: x}, err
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
	all, err := loadRules(x.tx)
	for _, r := range all {
		if !r.selects(x.path, x.index) {
			continue
		}
		c := &conclavev1.RotationWhy_Candidate{Policy: r.RotationPolicy, Reason: "does not apply: " + x.rule.Name + " " + x.rule.prevails(r)}
		if r == all.of(x.path, x.index) {
			c.Reason = "applies: it is the most specific policy that matches the secret"
			if r.rotates() && !r.fits(x.mount, x.index) {
				c.Reason += "; but its rotator " + r.Rotator + " cannot rotate a secret of this class"
			}
		}
		out.Policies = append(out.Policies, c)
	}
	return out, err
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
	known, err := s.readers.Of(x.tx.View, x.mount.Prefix, x.name)
	programs := 0
	for _, r := range known {
		if r.Kind != readers.Person {
			programs++
		}
		out.Readers = append(out.Readers, &conclavev1.Readers_Reader{
			Kind: r.Kind, Id: r.ID, Name: r.Name, First: timestamppb.New(r.First), Last: timestamppb.New(r.Last), Version: r.Version, Confirms: r.Confirms,
		})
	}
	say := func(text string) { out.Advice = append(out.Advice, text) }
	switch {
	case !x.rule.rotates():
		say("No policy specifies a rotator, so this secret must be rotated manually. See 'conclave rotation policy --help' to set a rotator.")
	case x.accounts > 1 && compromised:
		say("Both accounts of the pair get new passwords in sequence, so the previous passwords stop working within seconds.")
	case x.accounts > 1:
		say("Two accounts alternate, so the previous password works until the next rotation.")
	case x.mount.Engine.Rotation.Stages == nil:
		say("The target accepts only one password, so the previous password stops working immediately. With alternating accounts (alternate_username), it works until the next rotation.")
	case compromised:
		say("The previous value expires immediately, with no grace period.")
	case len(known) >= readers.Most:
		say("There may be more readers than are listed. The previous value remains readable until " + graceText(x.rule) + " after the rotation.")
	case programs == 0:
		say("No client is known to have read the secret recently. The previous value remains readable until " + graceText(x.rule) + " after the rotation.")
	default:
		say("The previous value remains readable until all of these clients have read the new value, for at most " + graceText(x.rule) + ".")
	}
	return out, err
}

func graceText(r *rule) string { return span.String(graceOf(r.RotationPolicy)) }

func (s *Store) rotate(ctx context.Context, call *engine.Call, in *conclavev1.RotateRequest) (*conclavev1.RotationImpact, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	if !t.rule.rotates() {
		return nil, fault.New(fault.Precondition, "no rotation policy specifies a rotator for this secret: create one (see 'conclave rotation policy --help'), or write the new value yourself")
	}
	if in.DryRun {
		return s.impactOf(t.secret, in.Compromised)
	}
	if err := t.begin(in.Compromised); err != nil {
		return nil, err
	}
	t.tx.After(func(context.Context) error { return t.note() })
	return s.impactOf(t.secret, in.Compromised)
}

func (s *Store) pause(ctx context.Context, call *engine.Call, in *conclavev1.RotationPause) (*conclavev1.RotationEmpty, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	t.r.Paused = in.Paused
	return new(conclavev1.RotationEmpty), t.keep()
}

// personOf names who asks for an exception or approves one, so that nobody does both. Tokens
// without an entity could all be of one person.
func personOf(ctx context.Context) (string, error) {
	c := access.CallerOf(ctx)
	switch {
	case c.Entity != nil:
		return c.Name + " (" + c.Entity.ID + ")", nil
	case access.IsCertificate(c.Record):
		return c.Name, nil
	}
	return "", fault.New(fault.Precondition, "an exception requires two identified people: log in as yourself, or use your own certificate")
}

func (s *Store) except(ctx context.Context, call *engine.Call, in *conclavev1.RotationException) (*conclavev1.RotationException, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	by, err := personOf(ctx)
	if err != nil {
		return nil, err
	}
	if in.ApprovedBy != "" || in.RequestedBy != "" || in.Path != "" && in.Path != call.Path {
		return nil, fault.New(fault.Invalid, "an exception accepts only reason and expires; the requester and approver are taken from their requests")
	}
	if err := engine.CheckLine("the reason", in.Reason, 512); err != nil {
		return nil, err
	}
	if strings.TrimSpace(in.Reason) == "" || in.Expires == nil || in.Expires.CheckValid() != nil || !in.Expires.AsTime().After(call.Now) {
		return nil, fault.New(fault.Invalid, "an exception requires a reason and an expiration time in the future")
	}
	in.Path, in.RequestedBy = t.path, by
	t.r.Exception = in
	return in, t.keep()
}

var errNoException = fault.New(fault.NotFound, "no exception has been requested for this secret")

// approve takes the reason and the end that the approver has seen, if they are given: the requester
// can change both until then.
func (s *Store) approve(ctx context.Context, call *engine.Call, seen *conclavev1.RotationException) (*conclavev1.RotationException, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil {
		return nil, err
	}
	by, err := personOf(ctx)
	switch e := x.r.Exception; {
	case err != nil:
		return nil, err
	case e == nil:
		return nil, errNoException
	case !e.Expires.AsTime().After(call.Now):
		return nil, fault.New(fault.Precondition, "the exception has expired; request a new one")
	case seen.Reason != "" && seen.Reason != e.Reason, seen.Expires != nil && !proto.Equal(seen.Expires, e.Expires):
		return nil, fault.New(fault.Precondition, "the reason or expiration of the exception has changed; review it again with 'conclave rotation why %s'", x.path)
	case samePerson(e.RequestedBy, by):
		return nil, fault.New(fault.Denied, "permission denied: the requester cannot approve their own exception")
	}
	x.r.Exception.ApprovedBy = by
	return x.r.Exception, (&turn{Store: s, secret: x}).keep()
}

// samePerson compares what personOf returns: an entity is the same whatever it is called.
func samePerson(a, b string) bool {
	id := func(s string) string { return s[strings.LastIndexByte(s, '(')+1:] }
	return a == b || strings.HasSuffix(a, ")") && strings.HasSuffix(b, ")") && id(a) == id(b)
}

func (s *Store) endException(ctx context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationEmpty, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	if t.r.Exception == nil {
		return nil, errNoException
	}
	t.r.Exception = nil
	return new(conclavev1.RotationEmpty), t.keep()
}

// report has the secrets that the caller may know of.
func (s *Store) report(ctx context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.RotationReport, error) {
	tx := state.Whole(call.Tx)
	all, err := loadRules(tx)
	if err != nil {
		return nil, err
	}
	table, err := s.mounts.Table(tx.View)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.RotationReport{Time: timestamppb.New(call.Now), Cluster: state.Cluster(s.host.State())}
	if out.Namespace, err = tx.View.Path(); err != nil {
		return nil, err
	}
	var secrets []*secret
	reader := tx.View.Begin(false)
	for path, m := range table.ByPath {
		if m.Engine.Rotation == nil {
			continue
		}
		for name, index := range m.Engine.Rotation.Secrets(reader.Below(m.Prefix)) {
			x := &secret{tx: reader, mount: m, path: path + "/" + name, name: name, index: index, now: call.Now}
			if x.path > in.After && x.permits(ctx, policy.Read) {
				secrets = append(secrets, x)
			}
		}
	}
	slices.SortFunc(secrets, func(a, b *secret) int { return strings.Compare(a.path, b.path) })
	secrets, out.NextAfter = engine.Page(secrets, in.After, in.Limit, func(x *secret) string { return x.path })
	for _, x := range secrets {
		described, err := s.row(x, all)
		if err != nil {
			return nil, err
		}
		out.Secrets = append(out.Secrets, described)
	}
	return out, nil
}

func (s *Store) row(x *secret, all rules) (*conclavev1.RotationState, error) {
	x.rule = all.of(x.path, x.index)
	var err error
	if x.written, err = x.mount.Engine.Rotation.Written(x.tx.Below(x.mount.Prefix), x.name); err != nil {
		return nil, err
	}
	if err = x.load(); err != nil {
		return nil, err
	}
	return s.describe(x)
}
