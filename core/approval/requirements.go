package approval

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	requirementPattern = "approval-requirements/*"
	maxRequirements    = 10_000
)

func (s *Store) requirementRoutes() []engine.Route {
	write := engine.Handle(engine.Write, requirementPattern, "require approval for a secret, a directory or a mount", s.require).
		Affecting(impact.Relabel, "{path}").WithAccess(impact.Either)
	lift := engine.Handle(engine.Delete, requirementPattern, "lift a requirement, with its own approval", s.lift).
		Affecting(impact.Relabel, "{path}").WithAccess(impact.Grants)
	write.Sudo, lift.Sudo = true, true
	return []engine.Route{
		engine.Handle(engine.Read, "approval-requirements", "list what requires approval", s.listRequirements),
		engine.Handle(engine.Read, requirementPattern, "read a requirement", s.readRequirement),
		write, lift,
	}
}

func (s *Store) locate(v *state.View, path string) (m *mount.Mount, name string, err error) {
	if m, name = s.Mounts.Of(v, path); m == nil || !m.Secrets() {
		return nil, "", fault.New(fault.Invalid, "specify a secrets engine, or a secret or directory in one, such as secret/prod/db; see 'conclave mount list'")
	}
	return m, name, nil
}

// checkName rejects a path whose requirement would protect nothing.
func checkName(v *state.View, m *mount.Mount, name string) error {
	reading := m.Engine.Revealing()
	switch {
	case name == "":
		return nil
	case reading == nil || !strings.HasPrefix(name+"/", reading.Reveals.Record):
		return fault.New(fault.Invalid, "this path cannot have its own requirement; specify the whole mount, or use control_group in a policy")
	case v.RevisionOf(m.Prefix+name) == 0 && v.Count(m.Prefix+name+"/") == 0:
		return fault.New(fault.NotFound, "there is no secret at or below this path; write it as 'conclave inventory' shows it, without data/ or wildcards")
	}
	return nil
}

func (s *Store) factorOf(call *engine.Call, in *conclavev1.ApprovalRequirement) (*conclavev1.ApprovalFactor, error) {
	approvers, err := twoperson.Resolve(call, people.Directory{Mounts: s.Mounts, Identities: s.Identities}, in.Approvers)
	if err != nil {
		return nil, err
	}
	most := uint32(policy.MaxApprovals)
	if !slices.ContainsFunc(approvers, (*conclavev1.Approver).GetGroup) {
		most = min(most, uint32(len(approvers)))
	}
	if in.Approvals > most {
		return nil, fault.New(fault.Invalid, "with these approvers, the number of approvals must be at most %d", most)
	}
	return &conclavev1.ApprovalFactor{Name: call.Path, Approvers: approvers, Approvals: max(in.Approvals, 1)}, nil
}

func (s *Store) require(_ context.Context, call *engine.Call, in *conclavev1.ApprovalRequirement) (*conclavev1.ApprovalRequirement, error) {
	tx := state.Whole(call.Tx)
	m, name, err := s.locate(tx.View, call.Path)
	if err != nil {
		return nil, err
	}
	record := required.Record(m.Prefix, name)
	r, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
	if err == nil && r.Factor == nil {
		err = cmp.Or(checkRoom(tx.View), checkName(tx.View, m, name))
		call.Warn("Applications that read %s now fail. Values that were read or synced before remain valid until you rotate them.", call.Path)
	}
	if err != nil {
		return nil, err
	}
	if err := s.allowRotators(call, r, in.RotatorWebhooks); err != nil {
		return nil, err
	}
	before := r.Factor
	if r.Factor, err = s.factorOf(call, in); err != nil {
		return nil, err
	}
	ttl, err := engine.TTL(in.TtlSeconds, defaultTTL, maxTTL)
	if err != nil {
		return nil, err
	}
	if r.TtlSeconds = uint64(ttl / time.Second); !sameApprovers(before, r.Factor) {
		r.Carried = nil
	}
	if in.Protect != nil {
		r.Protect = *in.Protect
	}
	tx.Put(required.Fence, new(engine.Record))
	return describeRequirement(call.Path, r), cmp.Or(state.Write(tx, record, r, 0), journalRequirement(call, "set", r))
}

func sameApprovers(a, b *conclavev1.ApprovalFactor) bool {
	return a.GetApprovals() == b.Approvals && slices.Equal(access.Sorted(twoperson.Names(a.GetApprovers())), access.Sorted(twoperson.Names(b.Approvers)))
}

func checkRoom(v *state.View) error {
	if v.Count(required.Prefix) >= maxRequirements {
		return fault.New(fault.Exhausted, "a namespace can have at most %d requirements; require approval for directories instead", maxRequirements)
	}
	return nil
}

// allowRotators binds a requirement to the present addresses of webhooks. By default, a new
// requirement stops no rotation that is already configured.
func (s *Store) allowRotators(call *engine.Call, r *peerv1.ApprovalRequirementRecord, names []string) (err error) {
	tx, explicit := state.Whole(call.Tx), len(names) > 0
	if !explicit && r.Factor != nil {
		return nil
	}
	if !explicit {
		if names, err = s.Rotators(tx.View); err != nil {
			return err
		}
	}
	r.Rotators = map[string]string{}
	for _, name := range access.Sorted(names) {
		switch info, err := webhook.Lookup(tx, name); {
		case err == nil:
			r.Rotators[name] = info.Binding
			call.Warn("The rotator webhook %s (%s) can receive the values without approval.", name, info.Host)
		case explicit || !fault.Is(err, fault.NotFound):
			return err
		}
	}
	return nil
}

func describeRequirement(path string, r *peerv1.ApprovalRequirementRecord) *conclavev1.ApprovalRequirement {
	out := &conclavev1.ApprovalRequirement{
		Path: path, Approvers: twoperson.Names(r.Factor.Approvers), Approvals: r.Factor.Approvals, TtlSeconds: r.TtlSeconds,
		RotatorWebhooks: slices.Sorted(maps.Keys(r.Rotators)),
	}
	if r.Protect {
		out.Protect = new(true)
	}
	if len(r.Carried) > 0 {
		out.AlsoNeeds = new(describeFactors(r.Carried))
	}
	return out
}

// existing returns the record of the requirement that a request names.
func (s *Store) existing(call *engine.Call) (string, *peerv1.ApprovalRequirementRecord, error) {
	tx := state.Whole(call.Tx)
	m, name, err := s.locate(tx.View, call.Path)
	if err != nil {
		return "", nil, err
	}
	record := required.Record(m.Prefix, name)
	r, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
	if err == nil && r.Factor == nil {
		err = fault.New(fault.NotFound, "%s has no requirement of its own; see 'conclave approval requirements'", call.Path)
	}
	return record, r, err
}

func (s *Store) readRequirement(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.ApprovalRequirement, error) {
	_, r, err := s.existing(call)
	if err != nil {
		return nil, err
	}
	return describeRequirement(call.Path, r), nil
}

func (s *Store) lift(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	record, r, err := s.existing(call)
	if err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	tx.Delete(record)
	tx.Put(required.Fence, new(engine.Record))
	return in, journalRequirement(call, "lifted", r)
}

func (s *Store) listRequirements(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.ApprovalRequirements, error) {
	tx, out := state.Whole(call.Tx), new(conclavev1.ApprovalRequirements)
	for record := range tx.View.Scan(required.Prefix, "") {
		id, name, _ := strings.Cut(strings.TrimPrefix(record, required.Prefix), "/")
		at := s.Mounts.PathOf(tx.View, id+"/")
		if at == "" {
			continue
		}
		r, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
		if err != nil {
			return nil, err
		}
		out.Requirements = append(out.Requirements, describeRequirement(strings.TrimSuffix(at+"/"+name, "/"), r))
	}
	slices.SortFunc(out.Requirements, func(a, b *conclavev1.ApprovalRequirement) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}
