package policyhistory

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/diff"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Domain has the route that reads histories. A rollback is an ordinary write of an earlier text, so
// it needs the same permissions and approvals as any other change.
func Domain() domain.Domain {
	return domain.Domain{
		Records: engine.Declare(engine.RestoreWithCluster, prefix+"*"),
		Sys: engine.Administering(impact.Neutral,
			engine.Handle(engine.Read, "policies/history/*", "list the versions of a policy, or read one with its changes", read),
			engine.Handle(engine.List, "policies/history", "list the deleted policies that have a history", listDeleted)),
		Tidy: []domain.Search{{Job: "retention", Every: time.Minute, Find: outdated, WhileHeld: true}},
	}
}

func listDeleted(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	v := state.Whole(call.Tx).View
	var names []string
	for record := range v.Scan(prefix, "") {
		if name := nameOf(record); v.RevisionOf(access.PoliciesPrefix+name) == 0 && name != access.Default {
			names = append(names, name)
		}
	}
	names = access.Sorted(names)
	return engine.ListNames(in, func(yield func(string, *engine.Index) bool) {
		for _, name := range names {
			if name > in.After && !yield(name, nil) {
				return
			}
		}
	}), nil
}

// checkReadable applies the restrictions on reading a policy to its history, which has the same
// text. Rules such as "sys/policies/*" match both paths.
func checkReadable(ctx context.Context, call *engine.Call) error {
	path := access.CalledBy(ctx).From + "sys/policies/acl/" + call.Path
	caller := access.CallerOf(ctx)
	d := caller.ACL.Decide(&policy.Question{Path: path, Capability: policy.Read, Now: call.Now})
	if d.Reason == policy.Denied || d.Reason == policy.ApprovalRequired && caller.Approved == nil {
		return fault.New(fault.Denied, "a policy restricts reading %s, which includes its history; see 'conclave policy why'", path)
	}
	return nil
}

func read(ctx context.Context, call *engine.Call, in *conclavev1.PolicyHistoryRequest) (*conclavev1.PolicyHistory, error) {
	if err := checkReadable(ctx, call); err != nil {
		return nil, err
	}
	h, err := of(state.Whole(call.Tx).View, call.Path)
	switch {
	case err != nil:
		return nil, err
	case len(h.Versions) == 0:
		return nil, fault.New(fault.NotFound, "there is no such policy; see 'conclave policy list'")
	case in.Version != 0:
		return h, narrow(h, in.From, in.Version)
	case in.From != 0:
		return nil, fault.New(fault.Invalid, "from requires the version to compare it with")
	}
	for _, version := range h.Versions {
		version.Policy = ""
	}
	return h, nil
}

// narrow leaves one version in a history, with its changes since another.
func narrow(h *conclavev1.PolicyHistory, from, to uint32) error {
	kept := map[uint32]*conclavev1.PolicyVersion{}
	for _, version := range h.Versions {
		kept[version.Version] = version
	}
	for _, n := range []uint32{to, from} {
		if n != 0 && kept[n] == nil {
			return fault.New(fault.NotFound, "the policy has no version %d; its history has versions %d to %d",
				n, h.Versions[0].Version, h.Versions[len(h.Versions)-1].Version)
		}
	}
	before, after := kept[cmp.Or(from, to-1)], kept[to]
	_, changes, _ := bytes.Cut(diff.Diff(label(before), lines(before), label(after), lines(after)), []byte("\n"))
	after.Diff, h.Versions = string(changes), []*conclavev1.PolicyVersion{after}
	return nil
}

func label(version *conclavev1.PolicyVersion) string {
	if version == nil {
		return "no earlier version"
	}
	return fmt.Sprint("version ", version.Version)
}

func lines(version *conclavev1.PolicyVersion) []byte {
	if version.GetPolicy() == "" {
		return nil
	}
	return []byte(strings.TrimSuffix(version.Policy, "\n") + "\n")
}
