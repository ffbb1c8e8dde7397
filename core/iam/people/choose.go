package people

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxNamed bounds the namesakes in a response. Enrolled servers share a name.
const maxNamed = 10

// Choose returns the only person who has a name, or nil. It rejects a name that several people
// have.
func (d Directory) Choose(tx *state.Tx, now time.Time, text string) (*Match, error) {
	all, err := d.Find(tx, now, text)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	if len(all) > 1 {
		return nil, fault.New(fault.Invalid, "the name is ambiguous; specify one of: %s", d.List(tx, now, all))
	}
	return all[0], nil
}

// ChooseEntity is Choose without certificates, and without the bare login names of programs.
func (d Directory) ChooseEntity(tx *state.Tx, now time.Time, text string) (*Match, error) {
	m, err := d.Choose(tx, now, text)
	if m == nil || !m.IsQualifiedBy(text) && !m.HasPersonalLogin(tx.View) {
		return nil, err
	}
	return m, nil
}

// HasLogin reports whether a text names a login of the match as METHOD:NAME.
func (m *Match) HasLogin(text string) bool {
	return slices.ContainsFunc(m.Logins, func(l Login) bool { return l.String() == text })
}

// IsQualifiedBy reports whether the text that found the match names its entity, or a login with its
// method.
func (m *Match) IsQualifiedBy(text string) bool { return m.ByEntity || m.HasLogin(text) }

// HasPersonalLogin reports whether the match has the name at an auth method for people.
func (m *Match) HasPersonalLogin(v *state.View) bool {
	return slices.ContainsFunc(m.Logins, func(l Login) bool { return UseMethod(v, l.Mount) })
}

// Reserve returns the ID to store. It creates the entity of a user who has never logged in.
func (m *Match) Reserve(tx *state.Tx, now time.Time) (string, error) {
	if m.ID != "" {
		return m.ID, nil
	}
	return identity.Reserve(tx, now, m.Logins[0].Mount, m.Logins[0].Name)
}

// namesakes describes the first few matches.
func (d Directory) namesakes(tx *state.Tx, now time.Time, all []*Match) (out []*conclavev1.Namesake) {
	for _, m := range all[:min(len(all), maxNamed)] {
		out = append(out, d.describe(tx, now, m))
	}
	return out
}

// List is namesakes for a message.
func (d Directory) List(tx *state.Tx, now time.Time, all []*Match) string {
	var names []string
	for _, n := range d.namesakes(tx, now, all) {
		names = append(names, n.Name+" ("+n.Description+")")
	}
	if more := len(all) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// Domain has the route with which a terminal or the console asks who is meant. It is open, because
// the released team roles have no rule for it.
func (d Directory) Domain() domain.Domain {
	route := engine.Handle(engine.Read, "namesakes", "list the people who share a name", d.readNamesakes)
	route.Open = true
	return domain.Domain{Sys: engine.Administering(impact.Neutral, route)}
}

func (d Directory) readNamesakes(ctx context.Context, call *engine.Call, in *conclavev1.NamesakesRequest) (*conclavev1.Namesakes, error) {
	tx, by := state.Whole(call.Tx), access.CallerOf(ctx)
	if by == nil {
		return nil, access.ErrAnonymous
	}
	if from := access.CalledBy(ctx).From; !maySeeNamesakes(by, from, call.Now) {
		return nil, fault.New(fault.Denied, "permission denied: this requires read on %q, or the permission to share secrets or to offboard", from+"sys/namesakes")
	}
	if err := engine.CheckLine("the name", in.Name, 1024); err != nil {
		return nil, err
	}
	all, err := d.Find(tx, call.Now, in.Name)
	if len(all) < 2 {
		all = nil
	}
	return &conclavev1.Namesakes{Namesakes: d.namesakes(tx, call.Now, all)}, err
}

// maySeeNamesakes includes the callers to whom a share or an offboarding would name them.
func maySeeNamesakes(by *access.Caller, from string, now time.Time) bool {
	path := from + "sys/namesakes"
	if by.ACL.Decide(&policy.Question{Path: path, Capability: policy.Read, Now: now}).Reason == policy.Denied {
		return false
	}
	for pattern, grant := range by.ACL.All(now) { // an imported wildcard takes nothing from a team role
		if strings.HasPrefix(pattern, from+"sys/sharing/") && grant.Capabilities != 0 && grant.Capabilities&policy.Deny == 0 {
			return true
		}
	}
	anything := policy.Question{Path: from + "sys/sharing/", Capability: policy.Deny - 1, Now: now, Added: "sharing"}
	shares := by.ACL.Reaches(from+"sys/sharing", now) && !by.ACL.LimitedToVault(&anything)
	return by.May(policy.Read, path, now) || shares || by.May(policy.Update|policy.Sudo, from+"sys/access/offboard", now)
}
