package approval

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Need is the approval that an operation needs.
type Need struct {
	factors []*conclavev1.ApprovalFactor
	ttl     time.Duration
}

// add returns the need with one more factor. The shortest TTL applies.
func (n *Need) add(f *conclavev1.ApprovalFactor, ttl time.Duration) *Need {
	if n == nil {
		n = &Need{ttl: maxTTL}
	}
	if !hasFactor(n.factors, f) {
		n.factors = append(n.factors, f)
	}
	n.ttl = min(n.ttl, cmp.Or(ttl, defaultTTL))
	return n
}

func hasFactor(all []*conclavev1.ApprovalFactor, f *conclavev1.ApprovalFactor) bool {
	return slices.ContainsFunc(all, func(other *conclavev1.ApprovalFactor) bool { return proto.Equal(other, f) })
}

// within reports whether the factors of a request include all that are needed.
func (n *Need) within(factors []*conclavev1.ApprovalFactor) bool {
	return n == nil || !slices.ContainsFunc(n.factors, func(f *conclavev1.ApprovalFactor) bool { return !hasFactor(factors, f) })
}

func describeFactors(factors []*conclavev1.ApprovalFactor) string {
	var all []string
	for _, f := range factors {
		all = append(all, fmt.Sprintf("%d of %s", f.Approvals, strings.Join(twoperson.Names(f.Approvers), ", ")))
	}
	return strings.Join(slices.Compact(all), " and ")
}

// Decision is what guard.Decide has found for an operation that no order denies.
type Decision struct {
	Subjects     []mount.Subject
	Requirements []string
}

// Needs returns the approval that an authorized operation needs, or nil. Controls are the factors
// of the caller's policies.
func (s *Store) Needs(tx *state.Tx, caller *access.Caller, t mount.Target, d Decision, controls []*policy.Factor) (need *Need, err error) {
	for _, control := range controls {
		f, err := s.resolve(caller.Home(tx).View, control)
		if err != nil {
			return nil, err
		}
		need = need.add(f, control.TTL)
	}
	mountPath := ""
	if len(d.Requirements) > 0 && t.Mount.BuiltIn && len(d.Subjects) == 1 && d.Subjects[0].Tree {
		mountPath = s.Mounts.PathOf(tx.View, d.Subjects[0].Mount.Prefix)
	}
	for _, record := range requirementsOf(caller, t, d) {
		r, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
		if err != nil {
			return nil, err
		}
		for _, f := range factorsOf(r) {
			f.Name = cmp.Or(mountPath, f.Name) // equal requirements of a mount become one factor
			need = need.add(f, time.Duration(r.TtlSeconds)*time.Second)
		}
	}
	return need, nil
}

// resolve finds the groups of a factor in the namespace of its policy.
func (s *Store) resolve(v *state.View, control *policy.Factor) (*conclavev1.ApprovalFactor, error) {
	groups, err := s.Identities.Groups(v)
	if err != nil {
		return nil, err
	}
	f := &conclavev1.ApprovalFactor{Name: control.Name, Approvals: uint32(control.Approvals)}
	for _, name := range control.GroupNames {
		if id := groups.IDOf(name); id != "" {
			f.Approvers = append(f.Approvers, &conclavev1.Approver{Group: true, Id: id, Name: name})
		}
	}
	for _, id := range control.GroupIDs {
		if id != "" && groups.ID(id) == id {
			f.Approvers = append(f.Approvers, &conclavev1.Approver{Group: true, Id: id, Name: id})
		}
	}
	if len(f.Approvers) == 0 {
		return nil, fault.New(fault.Denied, "this request requires approval by %s, which does not exist; create the group or change the policy", control)
	}
	return f, nil
}

// requirementsOf returns those of a decision, except that changing or lifting a requirement needs
// only its own approval. The key holders can lift one whose approvers are gone.
func requirementsOf(caller *access.Caller, t mount.Target, d Decision) []string {
	switch {
	case !t.Mount.BuiltIn || t.Route.Pattern != requirementPattern:
		return d.Requirements
	case len(d.Subjects) == 0 || caller.Token.GetPath() == token.GeneratedRoot:
		return nil
	}
	return []string{required.Record(d.Subjects[0].Mount.Prefix, d.Subjects[0].Name)}
}

func factorsOf(r *peerv1.ApprovalRequirementRecord) []*conclavev1.ApprovalFactor {
	if r.Factor == nil {
		return nil
	}
	return append([]*conclavev1.ApprovalFactor{r.Factor}, r.Carried...)
}
