package cutoff

import (
	"fmt"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Approvers says who can approve orders now.
type Approvers struct {
	// People is how many different people can act.
	People uint32
	// Unable names the approvers who have no usable certificate, or whom an order blocks.
	Unable []string
	// duplicates describe the approvers who are the same person as another.
	duplicates []string
	table      *Table
}

// Approvers evaluates the approvers' certificates with their entities and groups.
func (t *Table) Approvers(tokens *token.Store, root *state.View, now time.Time) (Approvers, error) {
	return t.approvers(tokens, root, now, nil)
}

// ApproversAfter is Approvers with one more order. Entities are the IDs of its entity targets,
// whose marks may not be stored yet.
func (t *Table) ApproversAfter(tokens *token.Store, root *state.View, now time.Time, c *peerv1.Cutoff, entities []string) (Approvers, error) {
	return t.With(c).approvers(tokens, root, now, entities)
}

func (t *Table) approvers(tokens *token.Store, root *state.View, now time.Time, pending []string) (Approvers, error) {
	out, usable := Approvers{table: t}, map[string][]*access.Caller{}
	for record, x := range root.Scan(access.CertificatesPrefix, "") {
		first := access.FirstSerial(record, x)
		if !access.Lives(x, now) || !t.IsApprover(first) {
			continue
		}
		switch c, err := tokens.Caller(root, record); {
		case fault.Is(err, fault.Denied): // it has too many rules to be used
		case err != nil:
			return out, err
		case !c.Ended && !c.IsDisabled() && !t.shutsOut(root, WhoIs(root, c), pending):
			usable[first] = append(usable[first], c)
		}
	}
	var people []*access.Caller
	for _, a := range t.Settings.GetApprovers() {
		same := -1
		i := slices.IndexFunc(usable[a.Serial], func(c *access.Caller) bool {
			same = slices.IndexFunc(people, func(p *access.Caller) bool { return twoperson.Same(p, c) })
			return same < 0
		})
		switch {
		case i >= 0:
			people = append(people, usable[a.Serial][i])
		case same >= 0:
			out.duplicates = append(out.duplicates, fmt.Sprintf("%s and %s are one person", people[same].Name, a.Name))
		default:
			out.Unable = append(out.Unable, a.Name)
		}
	}
	out.People = uint32(len(people))
	return out, nil
}

// shutsOut reports whether an order denies all requests of a caller. The last order also selects
// the pending entities.
func (t *Table) shutsOut(root *state.View, w Who, pending []string) bool {
	for i, s := range t.scopes {
		c := t.Cutoffs[i]
		marked := w.Entity != nil && (s.NamesIdentities() || s.NamesTokens()) &&
			(root.RevisionOf(Mark(c.Order, identity.EntitiesPrefix+w.Entity.ID)) != 0 || i == len(t.scopes)-1 && slices.Contains(pending, w.Entity.ID))
		if refusesAll(s, c.Actions) && (marked || t.Selects(root, s, &w)) {
			return true
		}
	}
	return false
}

// Missing says why there are fewer people than approvers.
func (a Approvers) Missing() string {
	if len(a.Unable) == 0 {
		return strings.Join(a.duplicates, "; ")
	}
	return strings.Join(append([]string{"unavailable: " + strings.Join(a.Unable, ", ")}, a.duplicates...), "; ")
}

// Attainable is Table.Highest, limited to the people who can act, and at least the threshold.
func (a Approvers) Attainable() uint32 {
	return max(min(a.table.Highest(), a.People), a.table.Settings.GetThreshold())
}

// Stranded reports whether too few people can act to approve any order.
func (a Approvers) Stranded() bool {
	return a.table.Settings == nil || a.People < a.table.Settings.Threshold
}
