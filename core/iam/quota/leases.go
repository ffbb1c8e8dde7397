package quota

import (
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxLeases is how many leases the cluster holds when nothing else is said. They take some 3 GB.
const maxLeases = 2_000_000

// usualLeases holds in the root namespace until there is another quota for all paths.
func usualLeases() *conclavev1.LeaseCountQuota {
	return &conclavev1.LeaseCountQuota{Name: "default", MaxLeases: maxLeases}
}

var leaseCountShape = engine.Changed(func(fields map[string]any) { fields["type"], fields["inheritable"] = "lease-count", true }, leaseCountSchema)

func (s *Store) leaseRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.List, "quotas/lease-count", "list lease count quotas", s.listLeaseCounts),
		engine.Handle(engine.Read, "quotas/lease-count/*", "read a lease count quota and its usage", s.readLeaseCount).Shaped(leaseCountShape),
		engine.Handle(engine.Write, "quotas/lease-count/*", "create or update a lease count quota", s.writeLeaseCount).Accepts(schema.Omitting("name")),
		engine.Handle(engine.Delete, "quotas/lease-count/*", "delete a lease count quota", s.deleteLeaseCount),
	}
}

// leaseTable reads the limits of a namespace, with the usual one where it holds.
func leaseTable(v *state.View) ([]*conclavev1.LeaseCountQuota, error) {
	table, err := state.Read(v.Begin(false), Path, new(peerv1.QuotaTable))
	all := table.GetLeaseCounts()
	if v.Namespace() == "" && !slices.ContainsFunc(all, func(q *conclavev1.LeaseCountQuota) bool { return q.Path == "" || q.Name == "default" }) {
		all = append(all, usualLeases())
	}
	return all, err
}

// CheckLeases refuses another lease on what a path gives. In its namespace, whose path from the
// root is given, and in each above it, the limit with the longest path counts.
func (s *Store) CheckLeases(tx *state.Tx, namespace, path string) error {
	for v := tx.View; ; {
		all, err := leaseTable(v)
		if err != nil {
			return err
		}
		var limit *conclavev1.LeaseCountQuota
		for _, q := range all {
			if (q.Path == "" || strings.HasPrefix(path+"/", q.Path+"/")) && (limit == nil || len(q.Path) > len(limit.Path)) {
				limit = q
			}
		}
		if limit != nil && s.CountLeases(v, limit.Path) >= limit.MaxLeases {
			return fault.New(fault.Exhausted, "lease count quota exceeded: %s allows no more leases; revoke some or shorten their TTL. 'conclave read sys/leases/top' shows the largest holders", limit.Name)
		}
		above, inside := v.Above()
		if !inside {
			return nil
		}
		own := strings.LastIndexByte(namespace, '/') + 1
		v, path = above, namespace[own:]+"/"+path
		namespace = namespace[:max(own-1, 0)]
	}
}

func (s *Store) listLeaseCounts(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	all, err := leaseTable(state.Whole(call.Tx).View)
	var names []string
	for _, q := range all {
		names = append(names, q.Name)
	}
	return engine.PageOfNames(in, names), err
}

func (s *Store) readLeaseCount(_ context.Context, call *engine.Call, _ *conclavev1.QuotaRequest) (*conclavev1.LeaseCountQuota, error) {
	v := state.Whole(call.Tx).View
	all, err := leaseTable(v)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(q *conclavev1.LeaseCountQuota) bool { return q.Name == call.Path })
	if i < 0 {
		return nil, errNoQuota
	}
	table, err := quotaTable(state.Whole(call.Tx))
	if err != nil {
		return nil, err
	}
	all[i].Counter, all[i].Path = s.CountLeases(v, all[i].Path), shownPath(call, table, leaseCounts, all[i].Path)
	return all[i], nil
}

func (s *Store) writeLeaseCount(_ context.Context, call *engine.Call, in *conclavev1.LeaseCountQuota) (*conclavev1.QuotaEmpty, error) {
	written := in.Path
	in.Name, in.Path, in.Counter = call.Path, quotaPath(in.Path), 0
	if err := engine.CheckName("the name of a quota", in.Name); err != nil {
		return nil, err
	}
	if in.Path != "" {
		if err := engine.CheckPath(in.Path); err != nil {
			return nil, err
		}
	}
	if in.MaxLeases == 0 {
		return nil, fault.New(fault.Invalid, "max_leases must be greater than 0")
	}
	return s.changeLeaseCounts(call, written, func(all []*conclavev1.LeaseCountQuota) ([]*conclavev1.LeaseCountQuota, error) {
		all = slices.DeleteFunc(all, func(q *conclavev1.LeaseCountQuota) bool { return q.Name == in.Name })
		if len(all) >= maxQuotas {
			return nil, fault.New(fault.Exhausted, "a namespace can have at most %d quotas", maxQuotas)
		}
		if i := slices.IndexFunc(all, func(q *conclavev1.LeaseCountQuota) bool { return q.Path == in.Path }); i >= 0 {
			return nil, fault.New(fault.AlreadyExists, "the quota %s already applies to this path", all[i].Name)
		}
		return append(all, in), nil
	})
}

func (s *Store) deleteLeaseCount(_ context.Context, call *engine.Call, _ *conclavev1.QuotaRequest) (*conclavev1.QuotaEmpty, error) {
	return s.changeLeaseCounts(call, "", func(all []*conclavev1.LeaseCountQuota) ([]*conclavev1.LeaseCountQuota, error) {
		n := len(all)
		if all = slices.DeleteFunc(all, func(q *conclavev1.LeaseCountQuota) bool { return q.Name == call.Path }); len(all) == n {
			return nil, errNoQuota
		}
		return all, nil
	})
}

func (s *Store) changeLeaseCounts(call *engine.Call, writtenPath string, change func([]*conclavev1.LeaseCountQuota) ([]*conclavev1.LeaseCountQuota, error)) (*conclavev1.QuotaEmpty, error) {
	tx := state.Whole(call.Tx)
	table, err := state.Read(tx, Path, new(peerv1.QuotaTable))
	if err == nil {
		table.LeaseCounts, err = change(table.LeaseCounts)
	}
	if err != nil {
		return nil, err
	}
	notePath(call, table, leaseCounts, writtenPath)
	return new(conclavev1.QuotaEmpty), state.Write(tx, Path, table, 0)
}
