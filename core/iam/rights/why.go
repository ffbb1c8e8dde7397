package rights

import (
	"context"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// why explains what an identity may do, and which rule says so.
func (s *Store) why(ctx context.Context, call *engine.Call, in *conclavev1.WhyRequest) (*conclavev1.WhyResponse, error) {
	return s.explain(access.CallerOf(ctx), call, in)
}

func (s *Store) whyOther(_ context.Context, call *engine.Call, in *conclavev1.WhyRequest) (*conclavev1.WhyResponse, error) {
	id, err := s.inQuestion(state.Whole(call.Tx), in.Accessor, in.EntityId)
	if err != nil {
		return nil, err
	}
	return s.explain(id, call, in)
}

func (s *Store) explain(id *access.Caller, call *engine.Call, in *conclavev1.WhyRequest) (*conclavev1.WhyResponse, error) {
	out, _, err := s.decide(id, call, in)
	return out, err
}

// decide explains a decision, and reports whether the request only lacks the approval of a control
// group.
func (s *Store) decide(id *access.Caller, call *engine.Call, in *conclavev1.WhyRequest) (_ *conclavev1.WhyResponse, needsApproval bool, _ error) {
	capability := policy.ParseCapability(in.Capability)
	if capability == 0 {
		return nil, false, fault.New(fault.Invalid, "specify a capability: create, read, update, patch, delete, list, scan, sudo or stale")
	}
	if err := engine.CheckPath(in.Path); err != nil {
		return nil, false, err
	}
	r := s.request(id, in.Path, call)
	deciding, _ := r.question(capability)
	q := &deciding
	if id.ACL.Pinned(q) {
		v, _ := state.Whole(call.Tx).View.In(id.Namespace)
		verb := access.VerbOf(capability)
		if capability == policy.Stale {
			verb = engine.Read
		}
		var err error
		if q.Environments, err = s.environmentsAt(v, verb, in.Path, call.Now); err != nil {
			return nil, false, err
		}
	}
	d := id.ACL.Decide(q)
	out := &conclavev1.WhyResponse{
		Allowed: d.Allowed, Explanation: id.ACL.Explain(q), Policies: id.AllPolicies(),
		Capabilities: r.capabilities(q.Environments).Words(),
	}
	if q.Path != in.Path {
		out.Explanation = "the request is authorized as " + q.Path + ": " + out.Explanation
	}
	out.Policy, out.Line = d.Policy, uint32(d.Line)
	if id.IsDisabled() {
		out.Allowed, out.Explanation = false, "the entity is disabled, so nothing is allowed; otherwise: "+out.Explanation
	}
	return out, d.Reason == policy.ApprovalRequired, nil
}

// environmentsAt are those of the secret that a path names, as the policies of a namespace know it.
func (s *Store) environmentsAt(v *state.View, verb engine.Verb, path string, now time.Time) ([]string, error) {
	for {
		if t := s.mounts.Watched(v, verb, path); t != nil {
			return t.Environments(&engine.Call{Path: t.Rest, Route: t.Route, Now: now, Tx: v.Begin(false).Below(t.Mount.Prefix)}, nil)
		}
		name, rest, _ := strings.Cut(path, "/")
		record, err := state.Read(v.Begin(false), state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
		inner, ok := v.In(record.GetId())
		if err != nil || record.GetId() == "" || !ok {
			return nil, err
		}
		v, path = inner, rest
	}
}
