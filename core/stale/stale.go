// Package stale decides whether a read is answered from the state that a node has, without asking
// the leader (G1).
//
// The read is computed on that state like any other. Its answer counts only if the caller's
// policies, as that state has them, allow each operation at the state's age, and if it changes
// nothing. Everything else is computed again behind the read index, refusals included: an old state
// may lack a new token or rule.
package stale

import (
	"strconv"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

// ParseBound reads the header in which a caller names the greatest age that it accepts: seconds, or
// a duration such as 500ms or 10m. Nothing and 0 ask for a linearizable read.
func ParseBound(header, text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	if _, err := strconv.ParseUint(text, 10, 32); err == nil {
		text += "s"
	}
	bound, ok := span.Parse(text)
	if !ok || bound > policy.MaxStale {
		return 0, fault.New(fault.Invalid, "%s must be a duration of at most 1h, such as 5s or 10m", header)
	}
	return bound, nil
}

// Seconds writes an age as headers and audit records have it, such as 0.512.
func Seconds(age time.Duration) string { return strconv.FormatFloat(age.Seconds(), 'f', 3, 64) }

// Mark adds the age of a stale answer to the fields of its audit record.
func Mark(fields []audit.Field, age time.Duration) []audit.Field {
	if age == 0 {
		return fields
	}
	return append(fields, audit.Field{Name: "stale_age_seconds", Value: Seconds(age)})
}

// Attempt is one computation of a read on an old state. The zero value is none, and allows all.
type Attempt struct {
	// age is 0 unless the computation is under way.
	age time.Duration
	// bound is what the policies allow for the operation at hand.
	bound time.Duration
	// admitted says that an operation was, and refusal why the answer does not count.
	admitted bool
	refusal  error
	// told is the refusal if the caller may hear it. Who has not shown the right must not learn
	// from an old state whether a token is valid, or what it may read.
	told error
	// failed says that the linearizable read has failed, too.
	failed bool
}

// Begin reports whether a state of an age, or one whose age is not known, is worth a computation.
func (a *Attempt) Begin(asked, age time.Duration, unknown error) bool {
	age = age.Truncate(time.Millisecond) + time.Millisecond // never 0, and never too little
	switch *a = (Attempt{refusal: unknown}); {
	case unknown != nil:
	case age > asked:
		a.refusal = tooOld(age, "the caller accepts", asked)
	default:
		a.age = age
	}
	a.told = a.refusal
	return a.told == nil
}

func tooOld(age time.Duration, who string, bound time.Duration) error {
	return fault.New(fault.Unavailable, "the state of this node is up to %v old, and %s %s", age, who, words(bound))
}

func words(d time.Duration) string {
	if d%time.Second != 0 {
		return d.String()
	}
	return span.String(d)
}

// Permit notes what the policies that allow an operation say of stale reads.
func (a *Attempt) Permit(acl *policy.ACL, q *policy.Question) {
	if a.age != 0 {
		a.bound = acl.Staleness(q)
	}
}

var (
	errNoRight = fault.New(fault.Denied, `no policy grants the capability "stale" on this path`)
	errLeaders = fault.New(fault.Unavailable, "the request is a write or must be served by the leader")
)

// Admit returns nil if an operation may run. Denial is the result of its authorisation, and leaders
// says that its route is for the leader alone.
func (a *Attempt) Admit(denial error, leaders bool) error {
	if a.age == 0 {
		return denial
	}
	bound := a.bound
	switch a.bound = 0; {
	case a.refusal != nil:
	case denial != nil:
		a.refusal = denial
	case bound == 0:
		a.refusal = errNoRight
	case a.age > bound:
		a.refusal = tooOld(a.age, "the policies allow", bound)
		a.told = a.refusal
	case leaders:
		a.refusal = errLeaders
	default:
		a.admitted = true
	}
	return a.refusal
}

// End returns the age of the answer, or 0 if that does not count. Failure is the error of the
// computation as a whole.
func (a *Attempt) End(failure error, changes bool) (age time.Duration) {
	switch age, a.age = a.age, 0; {
	case a.refusal != nil:
	case changes:
		a.refusal = errLeaders
	case a.admitted:
		return age
	case failure != nil:
		a.refusal = failure
	default:
		a.refusal = errNoRight
	}
	return 0
}

// Refused reports whether a stale read was asked for and not given.
func (a *Attempt) Refused() bool { return a.refusal != nil }

// Explain adds to the failure of a linearizable read why no stale one was given in its place.
func (a *Attempt) Explain(err error) error {
	if a.refusal == nil || !fault.Is(err, fault.Unavailable) {
		return err
	}
	a.failed = true
	why := `it requires a read-only request and a valid identity with the capability "stale" on the path`
	if a.told != nil {
		why = fault.From(a.told).Msg
	}
	return fault.Wrap(err, fault.Unavailable, "no stale read: %s; no linearizable read: %s", why, fault.From(err).Msg)
}

// Cause returns the error by which audit records judge a call that has ended with err: what the old
// state said of the caller, if no newer one was to be had.
func (a *Attempt) Cause(err error) error {
	if a.failed {
		return a.refusal
	}
	return err
}
