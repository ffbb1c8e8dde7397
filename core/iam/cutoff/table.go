package cutoff

import (
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// TablePath lies beside the mounts of the root namespace, and so a change of it is marked with
// theirs: calls learn from state.Marks that nothing has changed, without a look at the record.
const TablePath = mount.TablePath + "-cutoffs"

// MarksPrefix has a folder for each order with the entities and wrapped answers that it has found.
// They are inert until the order is in the table. An entity that leaves its group stays hit.
const MarksPrefix = "core/breakglass/marks/"

// Mark is the record in the root namespace by which an order names another.
func Mark(id, record string) string { return MarksPrefix + id + "/" + record }

// CreatorMark is the record by which an order names a selected caller, as a lineage does. It
// applies to the orphan batch tokens that derive from the caller, and were issued before it.
func CreatorMark(id, creator string) string { return Mark(id, "creators/"+creator) }

// Table has the orders that calls are judged by, and who approves them.
type Table struct {
	*peerv1.CutoffTable
	scopes []*Scope
}

// Load reads the table of a transaction in the root namespace.
func Load(tx *state.Tx) (*Table, error) {
	r, err := state.Read(tx, TablePath, new(peerv1.CutoffTable))
	t := &Table{CutoffTable: r}
	for _, c := range r.Cutoffs {
		t.scopes = append(t.scopes, NewScope(c.Scope))
	}
	return t, err
}

// Save buffers the table.
func (t *Table) Save(tx *state.Tx) error { return state.Write(tx, TablePath, t.CutoffTable, 0) }

// Of returns the cut-off of an order, nil without one.
func (t *Table) Of(id string) *peerv1.Cutoff {
	for _, c := range t.Cutoffs {
		if c.Order == id {
			return c
		}
	}
	return nil
}

// Denies reports whether any order denies requests with valid credentials.
func (t *Table) Denies() bool {
	return slices.ContainsFunc(t.Cutoffs, func(c *peerv1.Cutoff) bool { return len(c.Actions) > 0 })
}

// IsApprover reports whether a certificate, by its access.FirstSerial, is that of an approver.
func (t *Table) IsApprover(serial string) bool {
	return slices.ContainsFunc(t.Settings.GetApprovers(), func(a *conclavev1.BreakGlassSettings_Approver) bool { return a.Serial == serial })
}

// Selects is Scope.HasCaller, but that an order for everything spares the approvers.
func (t *Table) Selects(v *state.View, s *Scope, w *Who) bool {
	return s.HasCaller(v, w) && !(s.Whole() && t.IsApprover(w.Serial))
}

// refusesAll reports whether actions refuse all calls of the callers of a scope.
func refusesAll(s *Scope, actions []string) bool {
	return slices.Contains(actions, order.Revoke) || slices.Contains(actions, order.Disable) ||
		slices.Contains(actions, order.Quarantine) && !s.NamesSecrets()
}

// With returns the table as it would be with one more order.
func (t *Table) With(c *peerv1.Cutoff) *Table {
	r := proto.CloneOf(t.CutoffTable)
	r.Cutoffs = append(r.Cutoffs, c)
	return &Table{r, append(slices.Clip(t.scopes), NewScope(c.Scope))}
}

// Under returns the table as it would be with other settings.
func (t *Table) Under(s *conclavev1.BreakGlassSettings) *Table {
	r := proto.CloneOf(t.CutoffTable)
	r.Settings = s
	return &Table{r, t.scopes}
}

// Highest is how many approvals the most demanding order needs.
func (t *Table) Highest() uint32 {
	n := t.Settings.GetThreshold()
	for _, r := range t.Settings.GetRules() {
		n = max(n, r.Threshold)
	}
	return n
}
