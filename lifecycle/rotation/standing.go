package rotation

import (
	"cmp"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
)

// Standing is how a secret's rotation is scheduled.
type Standing struct {
	*inventory.Item
	// MaxAge is how old its policy or engine lets the value become, 0 without a limit.
	MaxAge          time.Duration
	Overdue, Exempt bool
	// Unusable says why the value must be replaced, and Stuck why its schedule does not work. Both
	// continue a sentence that begins with the path.
	Unusable, Stuck string
}

// Standings visits the secrets of a namespace that need rotation.
func (s *Store) Standings(v *state.View, now time.Time, visit func(Standing)) error {
	tx := v.Begin(false)
	all, err := loadRules(tx)
	if err != nil {
		return err
	}
	for item, err := range s.inventory.List(v, now, stored) {
		if err != nil {
			return err
		}
		if item.FullyDeleted() || item.SelfRenewing {
			continue
		}
		x, err := newSecret(tx, now, item, all)
		if err != nil {
			return err
		}
		standing, due := Standing{Item: item, Overdue: x.isOverdue(), Exempt: x.isExempt()}, x.deadline()
		if due.IsZero() || !x.Scheduled.IsZero() && x.Scheduled.Before(due) {
			due = x.Scheduled
		}
		if !due.IsZero() {
			standing.MaxAge = max(due.Sub(cmp.Or(x.Oldest, now)), time.Second)
			standing.Overdue = standing.Overdue || now.After(due.Add(lateness))
		}
		switch notes := x.notes(); {
		case slices.Contains(notes, compromised):
			standing.Unusable = "was declared compromised"
		case slices.Contains(notes, expired):
			standing.Unusable = "has expired"
		case slices.Contains(notes, failed):
			standing.Stuck = "has failed to rotate"
		case slices.Contains(notes, paused):
			standing.Stuck = "has its rotation paused"
		}
		visit(standing)
	}
	return nil
}
