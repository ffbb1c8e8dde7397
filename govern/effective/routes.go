package effective

import (
	"context"
	"sort"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Domain has the routes of effective access, and the exceptions.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Records: engine.Declare(engine.RestoreWithCluster, exceptionsPrefix+"*"),
		Sys: engine.Administering(impact.Neutral,
			engine.Handle(engine.Read, "access/who/*", "list who has access to a secret", s.readWho).Affecting(impact.Describe),
			engine.Handle(engine.Read, "access/what", "list the secrets that an identity has access to", s.readWhat).Affecting(impact.Describe),
			engine.Handle(engine.Read, "access/crossings", "list the identities that reach across environments", s.readCrossings).Affecting(impact.Describe),
			engine.Handle(engine.Write, "access/exceptions", "request that an identity may reach across environments", s.requestException).Affecting(impact.Describe),
			engine.Handle(engine.Write, "access/exceptions/{id}/approve", "approve an access exception", approveException).Approving(checkApprover),
			engine.Handle(engine.Delete, "access/exceptions/{id}", "delete an access exception", deleteException),
		),
	}
}

// readWho starts at the caller's namespace, so that a tenant learns nothing about the identities
// above it.
func (s *Store) readWho(ctx context.Context, call *engine.Call, in *conclavev1.AccessWhoRequest) (*conclavev1.AccessWho, error) {
	if call.Path == "" {
		return nil, fault.New(fault.Invalid, "specify the path of a secret, such as secret/app/db")
	}
	g, err := s.Graph(access.CallerOf(ctx).Home(state.Whole(call.Tx)).View, call.Now)
	if err != nil {
		return nil, err
	}
	from := access.CalledBy(ctx).From
	out, err := g.Who(from + call.Path)
	if err != nil {
		return nil, err
	}
	out.Path = strings.TrimPrefix(out.Path, from)
	out.Grants, out.NextAfter = pageOfIdentities(out.Grants, in.After, in.Limit)
	return out, nil
}

// maxPageGrants ends a page before its limit, so that the response fits in a message. Each page
// evaluates all access again, so clients request large ones.
const maxPageGrants = 50_000

// pageOfIdentities returns the grants of up to limit identities. The grants are sorted by identity.
func pageOfIdentities(all []*conclavev1.AccessGrant, after string, limit uint32) (page []*conclavev1.AccessGrant, next *string) {
	all = all[sort.Search(len(all), func(i int) bool { return identityKey(all[i]) > after }):]
	last, identities := "", uint32(0)
	for i, grant := range all {
		key := identityKey(grant)
		if key == last {
			continue
		}
		if isFull(identities, i, limit) {
			return all[:i], &last
		}
		last, identities = key, identities+1
	}
	return all, nil
}

func isFull(items uint32, grants int, limit uint32) bool {
	return limit > 0 && (items == limit || grants >= maxPageGrants)
}

func (s *Store) readWhat(_ context.Context, call *engine.Call, in *conclavev1.AccessWhatRequest) (*conclavev1.AccessWhat, error) {
	if in.Identity == "" {
		return nil, fault.New(fault.Invalid, "specify an identity, such as entity:NAME")
	}
	g, err := s.Graph(state.Whole(call.Tx).View, call.Now)
	if err != nil {
		return nil, err
	}
	return g.what(in)
}

func (s *Store) readCrossings(_ context.Context, call *engine.Call, in *conclavev1.AccessCrossingsRequest) (*conclavev1.AccessCrossings, error) {
	v := state.Whole(call.Tx).View
	if in.ExceptionsOnly {
		all, err := Exceptions(v, call.Now)
		return &conclavev1.AccessCrossings{Exceptions: all}, err
	}
	g, err := s.Graph(v, call.Now)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.AccessCrossings{NotCovered: append(g.NotCovered, "Secrets without an environment are ignored.")}
	if out.Crossings, err = g.Crossings(); err != nil {
		return nil, err
	}
	out.Exceptions, err = Exceptions(v, call.Now)
	return out, err
}
