package rotation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/password"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// statesPrefix is where records on single secrets are, by the prefix of the mount and the name.
	// Most secrets have none.
	statesPrefix = "core/rotations/"
	// lateness is how long after its time a rotation that begins by itself counts as overdue.
	lateness = time.Hour
)

// What is said of secrets, the worst first.
const (
	expired  = "expired"
	failed   = "failed"
	overdue  = "overdue"
	expiring = "expiring"
	dueSoon  = "due"
	exempt   = "exempt"
	paused   = "paused"
	rotating = "rotating"
	noOwner  = "no-owner"
	noPolicy = "no-policy"
)

// secret is one that can be rotated, as a transaction sees it.
type secret struct {
	tx    *state.Tx
	mount *mount.Mount
	// path is how people write it, and name what of that lies in the mount.
	path, name string
	index      *engine.Index
	written    time.Time
	// accounts is 2 if a pair takes turns, and else 1. Only find sets it.
	accounts uint32
	// rule is the policy that counts, nil without one.
	rule *rule
	r    *peerv1.RotationRecord
	now  time.Time
}

var errNoSecret = fault.New(fault.NotFound, "there is no rotatable secret at this path; specify the path as for 'conclave kv get', such as secret/app/db, or use database/static-roles/NAME or database/config/NAME")

// find looks a secret up by its path. One that is deleted may come back, and is found, too. With
// the error that there is none it returns what is known of the path.
func (s *Store) find(tx *state.Tx, now time.Time, path string) (*secret, error) {
	x := &secret{tx: tx, path: path, index: new(engine.Index), now: now}
	m, name := s.mounts.Of(tx.View, path)
	if m == nil || m.BuiltIn || m.Engine.Rotation == nil || name == "" {
		return x, errNoSecret
	}
	x.mount, x.name = m, name
	index, err := m.Engine.Rotation.Index(tx.Below(m.Prefix), name)
	if err != nil {
		return nil, err
	}
	if index == nil {
		return x, errNoSecret
	}
	x.index = index
	if x.written, err = m.Engine.Rotation.Written(tx.Below(m.Prefix), name); err != nil {
		return nil, err
	}
	if x.accounts, err = accountsOf(m.Engine.Rotation, tx.Below(m.Prefix), name); err != nil {
		return nil, err
	}
	all, err := loadRules(tx)
	if err != nil {
		return nil, err
	}
	x.rule = all.of(path, index)
	return x, x.load()
}

func accountsOf(r *engine.Rotation, tx engine.Tx, name string) (uint32, error) {
	if r.Alternates != nil {
		if pair, err := r.Alternates(tx, name); pair || err != nil {
			return 2, err
		}
	}
	return 1, nil
}

// load reads the record, with its times by the clock of now. That of a step stays as it is planned.
func (x *secret) load() (err error) {
	x.r, err = state.Read(x.tx, x.record(), new(peerv1.RotationRecord))
	if older := x.tx.Older(x.record()); older != 0 && err == nil {
		if x.r.Until != 0 {
			x.r.Until -= older
		}
		if x.r.Id == "" && x.r.Next != 0 {
			x.r.Next -= older
		}
	}
	return err
}

func (x *secret) record() string { return statesPrefix + x.mount.Prefix + x.name }

// call is for the functions of the engine.
func (x *secret) call() *engine.Call {
	return &engine.Call{Path: x.name, Now: x.now, Options: x.mount.Options, Tx: x.tx.Below(x.mount.Prefix), Passwords: password.In(x.tx)}
}

// permits reports whether the caller may read what describes the secret, or give it a new value.
// Who may only write some fields, or some values, may not have it replaced by another one.
func (x *secret) permits(ctx context.Context, capability policy.Capability) bool {
	q := policy.Question{
		Path: access.CalledBy(ctx).From + x.judged(capability), Capability: capability, Now: x.now, Environments: []string{x.index.Environment},
	}
	if capability == policy.Update {
		q.Parameters = func() []engine.Parameter { return []engine.Parameter{{Names: []string{"data"}, Values: []string{""}}} }
	}
	return access.CallerOf(ctx).ACL.Decide(&q).Allowed
}

// judged is the path by which policies know what a capability is for.
func (x *secret) judged(capability policy.Capability) string {
	switch {
	case x.mount == nil:
		return x.path
	case capability == policy.Update:
		return strings.TrimSuffix(x.path, x.name) + x.mount.Engine.Rotation.Changes(x.name)
	}
	return strings.TrimSuffix(x.path, x.name) + x.mount.Engine.Rotation.Describes(x.name)
}

// failure is why the last rotation has failed, as long as the secret has the value that it was to
// replace.
func (x *secret) failure() string {
	if x.rule != nil && x.rule.broken != nil {
		return "the policy " + x.rule.Name + " must be written again: " + fault.From(x.rule.broken).Msg
	}
	if x.r.GetId() == "" && x.r.GetFormer() != x.index.Version {
		return ""
	}
	return x.r.GetFailure()
}

// due is when the policy wants a new value, the zero time for never.
func (x *secret) due() time.Time {
	if x.rule == nil {
		return time.Time{}
	}
	return x.rule.due(x.written, x.index.Expires)
}

// planned is when the next rotation begins by itself, the zero time for never.
func (x *secret) planned() time.Time {
	if !x.rule.rotates() || x.isPaused() {
		return time.Time{}
	}
	from := x.now
	if x.isExempt() {
		from = x.r.Exception.Expires.AsTime()
	}
	return x.rule.planned(x.written, x.due(), from)
}

func (x *secret) isExempt() bool {
	e := x.r.GetException()
	return e.GetApprovedBy() != "" && e.Expires.AsTime().After(x.now)
}

func (x *secret) isPaused() bool { return x.r.GetPaused() || x.rule != nil && x.rule.Paused }

func (x *secret) isOverdue() bool {
	due := x.due()
	if x.rule.rotates() {
		due = due.Add(lateness)
	}
	return !x.due().IsZero() && !x.now.Before(due) && !x.isExempt()
}

// near reports whether a time is so close that the first warning about it is due.
func (x *secret) near(at time.Time) bool {
	alerts := x.rule.alerts(at.Sub(x.written))
	return len(alerts) > 0 && !x.now.Before(at.Add(-alerts[len(alerts)-1]))
}

// notes are what is to be said of the secret.
func (x *secret) notes() (all []string) {
	add := func(note string, is bool) {
		if is {
			all = append(all, note)
		}
	}
	ends, expires := x.index.Expires != 0, time.Unix(x.index.Expires, 0)
	add(expired, ends && !expires.After(x.now))
	add(failed, x.failure() != "")
	add(overdue, x.isOverdue())
	add(expiring, ends && expires.After(x.now) && x.near(expires))
	due := x.due()
	add(dueSoon, !due.IsZero() && x.rule.Rotator == "" && !x.isOverdue() && !x.isExempt() && x.near(due))
	add(exempt, x.isExempt())
	add(paused, x.isPaused())
	add(rotating, x.r.GetId() != "")
	add(noOwner, x.index.Owner == "")
	add(noPolicy, x.rule == nil)
	return all
}

// warning is an event about a secret that people have to know of.
type warning struct {
	event string
	// about is the time that it speaks of, and before how long before that it is given.
	about  time.Time
	before time.Duration
}

// mark is how a record remembers a warning.
func (w *warning) mark() string {
	return fmt.Sprintf("%s %d %d", w.event, w.about.Unix(), int64(w.before/time.Second))
}

// warnings are those that are due now and were not given. Of the warnings about one time that is
// the last one.
func (x *secret) warnings() (all []warning) {
	if x.index.Gone {
		return nil
	}
	add := func(event string, about time.Time, before time.Duration) {
		if w := (warning{event, about, before}); !slices.Contains(x.r.GetWarned(), w.mark()) {
			all = append(all, w)
		}
	}
	approach := func(event, arrived string, about time.Time) {
		if !x.now.Before(about) {
			add(arrived, about, 0)
			return
		}
		for _, before := range x.rule.alerts(about.Sub(x.written)) {
			if !x.now.Before(about.Add(-before)) {
				add(event, about, before)
				return
			}
		}
	}
	if x.index.Expires != 0 {
		approach("secret.expiring", "secret.expired", time.Unix(x.index.Expires, 0))
	}
	switch due := x.due(); {
	case due.IsZero() || x.isExempt():
	case x.isOverdue():
		add("rotation.overdue", due, 0)
	case x.rule.Rotator == "":
		approach("rotation.due", "rotation.overdue", due)
	}
	return all
}

func stamp(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

func seconded(unix int64) *timestamppb.Timestamp {
	if unix == 0 {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: unix}
}

// describe says what is known of the rotation of a secret.
func (s *Store) describe(x *secret) (*conclavev1.RotationState, error) {
	out := &conclavev1.RotationState{
		Path: x.path, Owner: x.index.Owner, Environment: x.index.Environment, Expires: seconded(x.index.Expires), Rotated: stamp(x.written),
		Due: stamp(x.due()), Planned: stamp(x.planned()), Notes: x.notes(), Exception: x.r.GetException(), Failure: x.failure(), Step: x.r.GetStep(), FormerUntil: seconded(x.r.GetUntil()),
	}
	if x.index.Class != 0 {
		out.Class = engine.ClassName(conclavev1.Class(x.index.Class))
	}
	if x.rule != nil {
		out.Policy = x.rule.Name
	}
	all, err := s.readers.Of(x.tx.View, x.mount.Prefix, x.name)
	if err == nil && len(all) > 0 {
		out.LastRead = stamp(all[0].Last)
	}
	return out, err
}
