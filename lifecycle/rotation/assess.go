package rotation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Statuses are the names of the bits in inventory.Status, the most severe first.
var Statuses = [...]string{
	compromised, expired, failed, unproven, overdue, expiring, dueSoon, noRotator, weakened, ageUnknown,
	exempt, exceptionRequested, paused, rotating, inGrace, noOwner, noPolicy, deleted,
}

// These statuses are not notes of the report.
const exceptionRequested, inGrace, deleted = "exception-requested", "grace", "deleted"

// StatusBit returns 0 for an unknown status.
func StatusBit(status string) uint32 {
	if i := slices.Index(Statuses[:], status); i >= 0 {
		return 1 << i
	}
	return 0
}

// policySet implements inventory.Policies.
type policySet struct {
	rules rules
	// versions has a text for each policy that changes whenever the policy does.
	versions map[string]string
	reads    state.Reads
}

func loadPolicySet(v *state.View) (_ inventory.Policies, err error) {
	tx, set := v.Begin(true), &policySet{versions: map[string]string{}}
	if set.rules, err = loadRules(tx); err != nil {
		return nil, err
	}
	for _, r := range set.rules {
		tx.Guard(termsPrefix + r.Name)
		set.versions[r.Name] = fmt.Sprintln(v.RevisionOf(policiesPrefix+r.Name), v.RevisionOf(termsPrefix+r.Name), r.suspended)
	}
	set.reads = tx.Reads()
	return set, nil
}

func (set *policySet) Current(v *state.View) bool {
	return v.Count(policiesPrefix) == len(set.rules) && v.Unchanged(set.reads)
}

func (set *policySet) Affected(earlier inventory.Policies, path string) inventory.Selector {
	before, start := earlier.(*policySet), path+"/"
	changed := slices.DeleteFunc(slices.Concat(before.rules, set.rules), func(r *rule) bool { return before.versions[r.Name] == set.versions[r.Name] })
	return func(g *inventory.Group) (match inventory.Match) {
		for _, r := range changed {
			asConfig := g.Traits.Labels // see rules.inherited
			if asConfig.Class = conclavev1.Class_CLASS_VARIABLES; r.wants.Match(g.Traits.Labels) || r.wants.Match(asConfig) {
				match = max(match, g.Below(start, strings.TrimSuffix(r.folder, reference.Config)))
			}
		}
		return match
	}
}

func (set *policySet) Assess(tx *state.Tx, now time.Time, item *inventory.Item) (a inventory.Assessment, err error) {
	if item.FullyDeleted() && item.Compromised == nil { // the report omits it
		a.Statuses, a.ValidUntil = StatusBit(deleted), inventory.Never
		return a, nil
	}
	x, err := newSecret(tx, now, item, set.rules)
	if err != nil {
		return a, err
	}
	a.Statuses, a.Due, a.Exception, a.ValidUntil = x.statuses(), x.reportedDue(), x.r.Exception, x.quietUntil()
	a.MaxAge, a.Late = x.ageLimit()
	a.Automatic = a.MaxAge > 0 && (x.isAutomatic() || !x.Scheduled.IsZero())
	a.Monitored = x.rule != nil || !x.Expires.IsZero() || inventory.IsMarked(tx.View, x.Key) || tx.View.RevisionOf(x.record()) != 0
	a.Pending = a.Monitored && (x.begins() || len(x.warnings()) > 0 || x.hasLostWorker())
	return a, nil
}

func (x *secret) statuses() (bits uint32) {
	all := x.notes()
	if e := x.r.Exception; e != nil && e.ApprovedBy == "" && e.Expires.AsTime().After(x.now) {
		all = append(all, exceptionRequested)
	}
	if x.EarlierReadable {
		all = append(all, deleted)
	}
	if x.r.Step == inGrace {
		all = append(all, inGrace)
	}
	for _, status := range all {
		bits |= StatusBit(status)
	}
	return bits
}

// ageLimit returns MaxAge and Late of inventory.Status.
func (x *secret) ageLimit() (maxAge time.Duration, late bool) {
	due := x.deadline()
	if due.IsZero() || !x.Scheduled.IsZero() && x.Scheduled.Before(due) {
		due = x.Scheduled
	}
	if due.IsZero() {
		return 0, false
	}
	maxAge = min(max(due.Sub(cmp.Or(x.Oldest, x.now)), time.Second), seconds(engine.Century))
	return (maxAge + day - 1).Truncate(day), x.isOverdue() || !x.now.Before(due.Add(lateness))
}

// reportedDue is the earlier of the times that the policy and the engine's own schedule set.
func (x *secret) reportedDue() time.Time {
	switch due := x.deadline(); {
	case !x.Scheduled.IsZero() && (due.IsZero() || x.Scheduled.Before(due)):
		return x.Scheduled
	case x.Made.IsZero() && !due.IsZero(): // not a day in 1970
		return x.now
	default:
		return due
	}
}

// PolicyOf returns the name of the policy that applies to a credential, or "".
func PolicyOf(v *state.View, item *inventory.Item) (string, error) {
	all, err := loadRules(v.Begin(false))
	if r := all.of(item); r != nil {
		return r.Name, err
	}
	return "", err
}
