package replay

import (
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// observable are the capabilities whose use a request record shows.
	observable = policy.Create | policy.Read | policy.Update | policy.Patch | policy.Delete | policy.List | policy.Scan
	// maxOthers keeps a continuation within the size of a request.
	maxOthers = 10_000
)

func (s *Store) unused(ctx context.Context, call *engine.Call, in *conclavev1.UnusedPermissionsRequest) (*conclavev1.UnusedPermissionsResponse, error) {
	if len(in.Others) > maxOthers {
		return nil, fault.New(fault.Invalid, "others can have at most %d policies; request the rest separately", maxOthers)
	}
	v, q := state.Whole(call.Tx).View, &peerv1.ReplayQuery{Name: strings.ToLower(call.Path), Since: in.Since}
	p, err := s.round(ctx, call, q, in.Others, in.Continuation)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.UnusedPermissionsResponse{Coverage: coverageOf(call, p)}
	if out.Rules, err = s.unusedRules(v, q.Name, p.Tally); err != nil {
		return nil, err
	}
	if out.Continuation, err = continuationOf(p); out.Continuation != "" || err != nil {
		return out, err
	}
	for _, name := range slices.Sorted(maps.Keys(p.Tally.Others)) {
		t := p.Tally.Others[name]
		if t.Position != v.PositionOf(access.PoliciesPrefix+name) { // the view is newer than the round
			continue
		}
		other := &conclavev1.UnusedOfPolicy{Name: name, Coverage: coverageOfOther(out.Coverage, t)}
		if other.Rules, err = s.unusedRules(v, name, t); err != nil {
			return nil, err
		}
		out.Others = append(out.Others, other)
	}
	return out, nil
}

// keepExaminable drops the other policies that the caller could not request alone, or that have
// changed. It returns the positions of the rest.
func (s *Store) keepExaminable(ctx context.Context, call *engine.Call, sum *tally, first string) map[string]uint64 {
	v, positions := state.Whole(call.Tx).View, map[string]uint64{}
	isAllowed := func(name string) bool {
		return s.Mounts.Allows(access.CallerOf(ctx).ACL, s.Mounts.Request(v, access.CalledBy(ctx).From, "sys/policies/unused/"+name, policy.Read, call.Now))
	}
	for name, t := range sum.others {
		isCurrent := t.position != 0 && t.position == v.PositionOf(access.PoliciesPrefix+name)
		if isCurrent && name != first && isAllowed(name) {
			positions[name] = t.position
		} else {
			delete(sum.others, name)
		}
	}
	return positions
}

func (s *Store) unusedRules(v *state.View, name string, t *peerv1.ReplayTally) (all []*conclavev1.UnusedRule, err error) {
	stored, err := s.Policies.Parsed(v, []string{name})
	if err != nil {
		return nil, err
	}
	for i, r := range stored[0].Rules {
		unused := r.Capabilities
		if used := policy.Capability(t.Used[uint32(i)]); used != 0 {
			unused &= observable &^ used
		}
		// A rule that denies is not a permission, and sudo or stale alone modify other rules.
		if unused&observable != 0 && r.Capabilities&policy.Deny == 0 {
			all = append(all, &conclavev1.UnusedRule{Line: uint32(r.Line), Path: r.Path, Unused: unused.Words(), Used: (r.Capabilities &^ unused).Words()})
		}
	}
	return all, nil
}

// coverageOfOther takes the unknown requests that apply to all policies from the first policy.
func coverageOfOther(first *conclavev1.ReplayCoverage, t *peerv1.ReplayTally) *conclavev1.ReplayCoverage {
	c := proto.CloneOf(first)
	c.Replayed, c.Unknown, c.UnknownReasons = t.Replayed, 0, map[string]uint64{}
	maps.Copy(c.UnknownReasons, t.Unknown)
	for _, reason := range []string{unknownVersion, unknownShare} {
		if n := first.UnknownReasons[reason]; n > 0 {
			c.UnknownReasons[reason] = n
		}
	}
	for _, n := range c.UnknownReasons {
		c.Unknown += n
	}
	return c
}
