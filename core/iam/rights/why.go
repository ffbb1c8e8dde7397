package rights

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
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
	capability := policy.ParseCapability(in.Capability)
	if capability == 0 {
		return nil, fault.New(fault.Invalid, "specify a capability: create, read, update, patch, delete, list, scan, sudo or stale")
	}
	if err := engine.CheckPath(in.Path); err != nil {
		return nil, err
	}
	r := s.request(id, in.Path, call)
	request := r.resolve(capability)
	deciding, err := s.mounts.Question(id.ACL, request, nil)
	if err != nil {
		return nil, err
	}
	q := &deciding.Question
	d := id.ACL.Decide(q)
	out := &conclavev1.WhyResponse{
		Allowed: d.Allowed, Explanation: id.ACL.Explain(q), Policies: id.AllPolicies(),
		Capabilities: r.capabilities(q.Environments).Words(),
	}
	if q.Path != in.Path {
		out.Explanation = "the request is authorized as " + q.Path + ": " + out.Explanation
	}
	if t := request.Target; t.Route != nil && (t.Route.Anonymous || t.Route.Open) {
		out.Explanation = "the endpoint requires no policy and checks its callers itself; otherwise: " + out.Explanation
	}
	if a := request.Alias; a != nil {
		if direct := s.mounts.Request(r.view, r.from, a.Path, capability, r.now); direct.Target.Route != nil && s.mounts.Allows(id.ACL, direct) != d.Allowed {
			out.Explanation += "; over gRPC, this path is no alias and the decision differs"
		}
	}
	out.Policy, out.Line = d.Policy, uint32(d.Line)
	if id.IsDisabled() {
		out.Allowed, out.Explanation = false, "the entity is disabled, so nothing is allowed; otherwise: "+out.Explanation
	}
	return out, nil
}
