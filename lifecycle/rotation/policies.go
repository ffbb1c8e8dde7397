package rotation

import (
	"context"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/password"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// sendsEverything reports whether a policy has the webhook rotator and the path "*". Releases up to
// 0.2.0 accepted that, so such a policy can still be updated, paused and bound to a new address.
func sendsEverything(p *conclavev1.RotationPolicy) bool {
	return p.Rotator == byWebhook && p.Path == "*"
}

func (s *Store) checkPolicy(tx *state.Tx, p *conclavev1.RotationPolicy, sentEverything bool) error {
	if err := engine.CheckName("the name of a rotation policy", p.Name); err != nil {
		return err
	}
	if p.Path = strings.TrimPrefix(p.Path, "/"); strings.HasSuffix(p.Path, "/") {
		p.Path += "*"
	}
	if path := strings.TrimSuffix(p.Path, "/*"); path != "" && path != "*" {
		if err := engine.CheckPath(path); err != nil {
			return err
		}
		if strings.Contains(path, "*") {
			return fault.New(fault.Invalid, `"*" is allowed only as the last segment of a rotation policy path`)
		}
	}
	r := newRule(p)
	if r.broken != nil {
		return r.broken
	}
	for _, n := range append([]uint64{p.MaxAgeSeconds, p.RenewBeforeSeconds, p.WindowSeconds, p.GraceSeconds}, p.AlertsSeconds...) {
		if n > engine.Century {
			return fault.New(fault.Invalid, "durations in a rotation policy are in seconds and must be at most 100 years")
		}
	}
	switch {
	case r.wants.Class == conclavev1.Class_CLASS_VARIABLES && p.Rotator != "":
		return fault.New(fault.Invalid, "no rotator applies to a set of variables; omit rotator for manual rotation with warnings")
	case p.MaxAgeSeconds == 0 && p.RenewBeforeSeconds == 0:
		return fault.New(fault.Invalid, "a rotation policy requires max_age, such as 90d, or renew_before, such as 30d, or both")
	case p.MaxAgeSeconds != 0 && seconds(p.MaxAgeSeconds) < 15*time.Minute:
		return fault.New(fault.Invalid, "max_age must be at least 15m; a number without a unit means seconds, so write days as 90d")
	case p.WindowSeconds != 0 && p.Schedule == "":
		return fault.New(fault.Invalid, "window requires a schedule: it limits how long after a scheduled time a rotation can start")
	case len(p.AlertsSeconds) > maxAlerts:
		return fault.New(fault.Invalid, "a rotation policy can have at most %d alerts", maxAlerts)
	case p.Rotator != "" && !slices.Contains(s.rotatorNames(), p.Rotator):
		return fault.New(fault.Invalid, "rotator must be one of %s; omit it for manual rotation with warnings", strings.Join(s.rotatorNames(), ", "))
	case (p.Rotator == byWebhook) != (p.Webhook != ""):
		return fault.New(fault.Invalid, "the webhook field is required for the webhook rotator and not allowed for others; see 'conclave webhook list'")
	case p.Rotator == byWebhook && p.Path == "", sendsEverything(p) && !sentEverything:
		return fault.New(fault.Invalid, "the webhook rotator requires a path, such as secret/team/*: the service receives secret values, and anyone who can change labels below that path controls which ones")
	case p.MaxAgeSeconds != 0 && p.GraceSeconds > p.MaxAgeSeconds:
		return fault.New(fault.Invalid, "grace cannot exceed max_age: the previous value expires when the next rotation starts")
	case p.PasswordPolicy != "" && p.Rotator != byGenerate && p.Rotator != byWebhook:
		return fault.New(fault.Invalid, "password_policy applies only to the generate and webhook rotators")
	}
	if p.Rotator == byPKI || p.Role != nil {
		return s.checkRole(tx, p)
	}
	if p.PasswordPolicy != "" {
		_, err := password.In(tx)(p.PasswordPolicy)
		return err
	}
	return nil
}

var errNoPolicy = fault.New(fault.NotFound, "there is no such rotation policy; see 'conclave rotation policy'")

// rotatorNames are the values that a policy's rotator can have.
func (s *Store) rotatorNames() []string {
	names := []string{byGenerate, byWebhook, byPKI}
	for _, e := range s.mounts.Kinds.Engines {
		if e.Credentials != nil && e.Credentials.Steps != nil && e.Type != byPKI {
			names = append(names, e.Type)
		}
	}
	return names
}

func readPolicy(_ context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationPolicy, error) {
	tx := state.Whole(call.Tx)
	p, err := state.Read(tx, policiesPrefix+call.Path, new(conclavev1.RotationPolicy))
	if err != nil {
		return nil, err
	}
	if p.Name == "" {
		return nil, errNoPolicy
	}
	r := newRule(p)
	if err := r.loadTerms(tx); err != nil {
		return nil, err
	}
	if r.suspended != "" {
		p.Suspended = &r.suspended
	}
	terms, err := termsOf(tx, p.Name)
	if terms.GetAuthor() != nil {
		p.WrittenBy = &terms.Author.Name
	}
	return p, err
}

// updated returns the policy of a request as it would be stored, and the binding of its webhook.
func (s *Store) updated(call *engine.Call, in *conclavev1.RotationPolicy) (p *conclavev1.RotationPolicy, binding string, err error) {
	tx := state.Whole(call.Tx)
	if p, err = state.Read(tx, policiesPrefix+call.Path, new(conclavev1.RotationPolicy)); err != nil {
		return nil, "", err
	}
	if p.Name == "" && tx.View.Count(policiesPrefix) >= maxPolicies {
		return nil, "", fault.New(fault.Exhausted, "a namespace can have at most %d rotation policies", maxPolicies)
	}
	sentEverything := sendsEverything(p)
	engine.Update(p, in)
	p.Name, p.WrittenBy, p.Suspended = call.Path, nil, nil
	p.Strict = p.Rotator == byWebhook // for a leader of 0.7.0
	if p.GetRole() == "" {
		p.Role = nil
	}
	if err := s.checkPolicy(tx, p, sentEverything); err != nil || p.Webhook == "" {
		return p, "", err
	}
	if err := webhook.Check(tx, p.Webhook); err != nil && in.Webhook != "" {
		return nil, "", fault.Wrap(err, fault.Invalid, "%s", fault.From(err).Msg)
	}
	binding, err = bindingOf(tx, p.Webhook)
	return p, binding, err
}

// writePolicy makes the caller the author, and binds the policy to the present address of its
// webhook.
func (s *Store) writePolicy(ctx context.Context, call *engine.Call, in *conclavev1.RotationPolicy) (*conclavev1.RotationEmpty, error) {
	p, binding, err := s.updated(call, in)
	if err != nil {
		return nil, err
	}
	if err := s.mayIssue(ctx, call, p); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	if err := noteLoosening(call, p.Name, p); err != nil {
		return nil, err
	}
	spares, err := sparesDeterministic(call, p)
	if err != nil {
		return nil, err
	}
	if err := writeTerms(tx, p.Name, &peerv1.RotationTerms{Author: cutoff.AuthorOf(ctx, call), Binding: binding, SparesDeterministic: spares}); err != nil {
		return nil, err
	}
	return new(conclavev1.RotationEmpty), state.Write(tx, policiesPrefix+p.Name, p, 0)
}

// AddPolicy stores a valid policy without a rotator, unless one of its name exists.
func AddPolicy(tx *state.Tx, p *conclavev1.RotationPolicy) (added bool, err error) {
	if _, exists, err := tx.Get(policiesPrefix + p.Name); exists || err != nil {
		return false, err
	}
	if tx.View.Count(policiesPrefix) >= maxPolicies {
		return false, fault.New(fault.Exhausted, "a namespace can have at most %d rotation policies", maxPolicies)
	}
	return true, state.Write(tx, policiesPrefix+p.Name, p, 0)
}

func deletePolicy(_ context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationEmpty, error) {
	tx := state.Whole(call.Tx)
	if tx.View.RevisionOf(policiesPrefix+call.Path) == 0 {
		return nil, errNoPolicy
	}
	if err := noteLoosening(call, call.Path, nil); err != nil {
		return nil, err
	}
	tx.Delete(policiesPrefix + call.Path)
	tx.Delete(termsPrefix + call.Path)
	return new(conclavev1.RotationEmpty), nil
}

func listPolicies(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Names(state.Whole(call.Tx).Below(policiesPrefix), "", in.After)), nil
}
