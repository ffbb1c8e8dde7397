package rotation

import (
	"math"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
)

// Statuses are all values of Assessment.Statuses, the most severe first.
var Statuses = [...]string{
	compromised, expired, failed, overdue, expiring, dueSoon, noRotator, weakened, ageUnknown,
	exempt, exceptionRequested, paused, rotating, inGrace, noOwner, noPolicy, deleted,
}

// These statuses are not notes of the report.
const exceptionRequested, inGrace, deleted = "exception-requested", "grace", "deleted"

// Assessment is the part of a report's row that can be cached. It stays valid until the credential
// or PolicyVersion changes, or until ValidUntil, which is in Unix seconds.
type Assessment struct {
	Statuses   []string
	Due        time.Time
	Exception  *conclavev1.RotationException
	ValidUntil int64
}

// PolicyVersion changes whenever a rotation policy of the namespace does.
func PolicyVersion(v *state.View) (version [2]uint64) {
	for _, prefix := range []string{policiesPrefix, termsPrefix} {
		for record := range v.Scan(prefix, "") {
			version = [2]uint64{version[0] + 1, max(version[1], v.RevisionOf(record))}
		}
	}
	return version
}

// Assessor returns a function that assesses the credentials of a namespace.
func Assessor(v *state.View, now time.Time) (func(*inventory.Item) (Assessment, error), error) {
	all, err := loadRules(v.Begin(false))
	return func(item *inventory.Item) (Assessment, error) {
		if item.FullyDeleted() && item.Compromised == nil { // the report omits it
			return Assessment{Statuses: []string{deleted}, ValidUntil: math.MaxInt64}, nil
		}
		x, err := newSecret(v.Begin(false), now, item, all)
		if err != nil {
			return Assessment{}, err
		}
		a := Assessment{Statuses: x.notes(), Due: x.reportedDue(), Exception: x.r.Exception, ValidUntil: x.quietUntil()}
		if e := a.Exception; e != nil && e.ApprovedBy == "" && e.Expires.AsTime().After(now) {
			a.Statuses = append(a.Statuses, exceptionRequested)
		}
		if item.EarlierReadable {
			a.Statuses = append(a.Statuses, deleted)
		}
		if x.r.Step == inGrace {
			a.Statuses = append(a.Statuses, inGrace)
		}
		return a, nil
	}, err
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
