package rights

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// inQuestion finds the identity that somebody asks about: by the accessor of a token, or by the id
// or name of an entity. An entity has only what is given to it and its groups; a token can have
// more.
func (s *Store) inQuestion(tx *state.Tx, accessor, entityID string) (*access.Caller, error) {
	if (accessor == "") == (entityID == "") {
		return nil, fault.New(fault.Invalid, "specify a token accessor, or an entity ID or name")
	}
	if accessor != "" {
		record, _, err := s.tokens.Find(tx, "", accessor)
		if err != nil {
			return nil, err
		}
		return s.tokens.Caller(tx.View, record)
	}
	p, err := s.identities.Find(tx, entityID)
	if err == nil && p == nil {
		if entityID, err = identity.Named(tx, entityID); err == nil {
			p, err = s.identities.Find(tx, entityID)
		}
	}
	if err != nil {
		return nil, err
	}
	if p == nil {
		return nil, fault.New(fault.NotFound, "no entity has this name or ID; to find the entity of a login name, look under ALIASES in 'conclave list identity/entity/name'")
	}
	id := &access.Caller{Identity: audit.Identity{Kind: "entity", Name: p.Name, ID: p.ID}, Namespace: tx.View.Namespace(), Entity: p.Access()}
	id.ACL, err = s.access.ACL(tx.View, id, nil)
	return id, err
}

func (s *Store) pathsOfCaller(ctx context.Context, call *engine.Call, in *conclavev1.PathsRequest) (*conclavev1.PathsResponse, error) {
	if in.Accessor != "" || in.EntityId != "" {
		return nil, fault.New(fault.Invalid, "this endpoint describes the caller; for other identities, use sys/policies/paths")
	}
	return pathsOf(access.CallerOf(ctx), call, in)
}

func (s *Store) pathsOfOther(_ context.Context, call *engine.Call, in *conclavev1.PathsRequest) (*conclavev1.PathsResponse, error) {
	id, err := s.inQuestion(state.Whole(call.Tx), in.Accessor, in.EntityId)
	if err != nil {
		return nil, err
	}
	return pathsOf(id, call, in)
}

// pathsOf lists what the identity's policies allow. A path that is forbidden stands there too,
// because it may lie within one that is allowed.
func pathsOf(i *access.Caller, call *engine.Call, in *conclavev1.PathsRequest) (*conclavev1.PathsResponse, error) {
	wanted := policy.ParseCapability(in.Capability)
	if wanted == 0 && in.Capability != "" {
		return nil, fault.New(fault.Invalid, "unknown capability; valid capabilities include create, read, update, patch, delete and list")
	}
	out := &conclavev1.PathsResponse{Policies: i.AllPolicies()}
	if i.ACL.Decide(&policy.Question{Capability: policy.Read}).Reason == policy.IsRoot {
		out.Paths = []*conclavev1.PathsResponse_Entry{{Path: "*", Capabilities: i.ACL.Capabilities("", call.Now).Words()}}
		return out, nil
	}
	for path, may := range i.ACL.All(call.Now) {
		if can := may.Capabilities; can&wanted == wanted || can&policy.Deny != 0 {
			out.Paths = append(out.Paths, &conclavev1.PathsResponse_Entry{Path: path, Capabilities: can.Words(), Environments: may.Environments})
		}
	}
	out.Paths, out.NextAfter = engine.Page(out.Paths, in.After, in.Limit, func(e *conclavev1.PathsResponse_Entry) string {
		return strings.Join(append([]string{e.Path}, e.Environments...), " ")
	})
	return out, nil
}
