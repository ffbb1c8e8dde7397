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
	"github.com/conclave-secrets/conclave/engine"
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
	return strings.Join(all, " and ")
}

// Needs returns the approval that an authorized operation needs, or nil. Controls are the factors
// of the caller's policies.
func (s *Store) Needs(tx *state.Tx, caller *access.Caller, t mount.Target, input proto.Message, controls []*policy.Factor) (need *Need, err error) {
	for _, control := range controls {
		f, err := s.resolve(caller.Home(tx).View, control)
		if err != nil {
			return nil, err
		}
		need = need.add(f, control.TTL)
	}
	records := s.requirementsOf(tx, caller, t)
	vacated, mountPath := s.vacated(tx.View, t, input)
	if vacated != nil {
		tx.Guard(required.Fence)
		records = required.InMount(tx.View, vacated.Prefix)
	}
	for _, record := range records {
		r, err := state.Read(tx, record, new(peerv1.ApprovalRequirementRecord))
		if err != nil {
			return nil, err
		}
		if r.Factor != nil {
			r.Factor.Name = cmp.Or(mountPath, r.Factor.Name) // equal requirements of a mount become one factor
			need = need.add(r.Factor, time.Duration(r.TtlSeconds)*time.Second)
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

// requirementsOf returns the records of the requirements that apply to an operation.
func (s *Store) requirementsOf(tx *state.Tx, caller *access.Caller, t mount.Target) []string {
	if t.Mount.BuiltIn && t.Route.Pattern == requirementPattern && t.Route.Verb.Changes() {
		// The key holders can lift a requirement whose approvers are gone.
		if m, name := s.Mounts.Of(tx.View, t.Rest); m != nil && caller.Token.GetPath() != token.GeneratedRoot {
			return []string{required.Record(m.Prefix, name)}
		}
	}
	if !t.Mount.Secrets() || !exposes(t) {
		return nil
	}
	if tx.Guard(required.Fence); tx.View.RevisionOf(required.Fence) == 0 {
		return nil
	}
	return covering(tx.View, t)
}

// IsRequired reports whether a requirement applies to an operation in a secrets engine.
func IsRequired(v *state.View, t mount.Target) bool {
	return t.Mount.Secrets() && exposes(t) && len(covering(v, t)) > 0
}

func covering(v *state.View, t mount.Target) []string {
	if t.Route.Verb.Changes() && strings.HasPrefix(t.Route.Pattern, "config") { // it can redirect every password of the mount
		return required.InMount(v, t.Mount.Prefix)
	}
	return required.Covering(v, t.Mount.Prefix, credentialOf(t))
}

// isKV reports whether a mount only stores values under the names that callers choose.
func isKV(m *mount.Mount) bool { return m.Engine.Type == "kv" || m.Engine.Type == "kv-v1" }

// exposes reports whether a requirement covers a route. Outside of KV, settings can redirect or
// export a credential too, so a route is covered unless it is known to be harmless.
func exposes(t mount.Target) bool {
	r := t.Route
	if isKV(t.Mount) {
		return r.Verb == engine.Read && r.Pattern != "metadata/*" && r.Pattern != "config"
	}
	return !r.Anonymous && !r.Verb.Lists() && !strings.HasPrefix(r.Pattern, "revoke")
}

// credentialOf returns the inventory name of the stored credential that an operation reads or
// reconfigures, or "".
func credentialOf(t mount.Target) string {
	switch reading := t.Mount.Engine.Revealing(); {
	case isKV(t.Mount):
		return t.Rest
	case reading == nil:
		return ""
	case t.Route.Pattern == reading.Pattern, t.Route.Verb.Changes() && strings.HasPrefix(t.Route.Pattern, reading.Reveals.Record):
		return reading.Reveals.Record + t.Rest
	}
	return ""
}
