package auditsink

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	pollEvery = 250 * time.Millisecond
	// drainTime is how long deliveries may take to finish when the node is sealed or stops, and how
	// long a new version waits for the one that it replaces.
	drainTime = 2 * time.Second
	// clockSlack is how far the wall clocks of nodes can differ without an alarm. A new sink starts
	// so much earlier.
	clockSlack = time.Second
)

// supervisor starts and ends deliveries as the records say.
type supervisor struct {
	*Store
	// lasting is the context of deliveries, which outlive that of Run for a moment.
	lasting context.Context
	// seen identifies the state that all and acknowledged were read from.
	seen         mark
	all          []version
	acknowledged map[string]int64
	raised       map[string]string
}

type mark struct {
	open, held   bool
	epoch, fence uint64
	count        int
}

// Run delivers this node's log to all sinks until ctx ends.
func (s *Store) Run(ctx context.Context) {
	v := &supervisor{Store: s, lasting: context.WithoutCancel(ctx)}
	defer v.drain(func(*delivery) bool { return true })
	v.startConfigured()
	for ; ctx.Err() == nil; sleep.About(ctx, pollEvery) {
		switch err := v.load(); {
		case err == state.ErrSealed: // A sealed node keeps no credentials.
			v.seen, v.all, v.acknowledged = mark{}, nil, nil
			v.drain(func(d *delivery) bool { return !d.configured() })
		case err == nil && v.seen.open:
			v.follow(ctx)
		}
		v.watch()
	}
}

// load reads the records if they have changed.
func (v *supervisor) load() error {
	return domain.Read(v.Host, func(root *state.View) error {
		now := mark{true, hold.Of(root) != nil, root.Revision().Epoch, root.RevisionOf(fence), root.Count(prefix)}
		if _, partial := root.Open(state.OpenPartial); partial || !root.Complete() || now == v.seen {
			return nil
		}
		tx := root.Begin(false)
		all, err := versions(tx)
		if err != nil {
			return err
		}
		r, err := state.Read(tx, fence, new(peerv1.AuditSinksRecord))
		if err == nil {
			v.seen, v.all, v.acknowledged = now, all, r.Acknowledged
		}
		return err
	})
}

// firstCursor is where a sink starts that this node has not delivered to.
func (v *supervisor) firstCursor(settings *sink.Settings, since time.Time) audit.Cursor {
	if settings.Backfill {
		since = time.Time{}
	}
	next, err := v.Log.Since(since)
	if err != nil { // Starting too early is safe.
		v.Host.Logger().Error("cannot find where an audit sink starts", "cause", err)
	}
	return audit.Cursor{Next: next}
}

func (v *supervisor) noteAdded(name string, settings *sink.Settings, by string) {
	v.note("added", name, "type", settings.Type, "address", settings.Address, "format", sink.FormatOf(settings),
		"include", strings.Join(settings.Include, " or "), "exclude", strings.Join(settings.Exclude, " or "), "by", by)
}

func (v *supervisor) startConfigured() {
	const by = ByConfiguration
	cursors := v.Log.Cursors()
	for _, name := range slices.Sorted(maps.Keys(v.Sinks)) {
		id, settings := configuredPrefix+name, v.Sinks[name]
		text, _ := proto.MarshalOptions{Deterministic: true}.Marshal(sink.Redacted(settings)) // It is only compared.
		sum := sha256.Sum256(text)
		cursor, known := cursors[id]
		switch fingerprint := hex.EncodeToString(sum[:8]); {
		case !known:
			cursor = v.firstCursor(settings, v.began.Add(-clockSlack))
			v.noteAdded(name, settings, by)
			cursor.Settings = fingerprint
		case cursor.Settings != fingerprint:
			v.note("changed", name, "by", by)
			cursor.Settings = fingerprint
		}
		v.start(v.lasting, v.open(id, name, settings, cursor))
	}
	for id, cursor := range cursors {
		if name, ok := strings.CutPrefix(id, configuredPrefix); ok && v.Sinks[name] == nil {
			v.note("removed", name, "by", by, "undelivered_from", fmt.Sprint(cursor.Next))
			v.removeCursor(id)
		}
	}
}

func (v *supervisor) removeCursor(id string) {
	if err := v.Log.RemoveCursor(id); err != nil {
		v.Host.Logger().Error("cannot delete the cursor of a removed audit sink", "cause", err)
	}
}

// follow gives each version a delivery, until a retired one has received its last event.
func (v *supervisor) follow(ctx context.Context) {
	cursors := v.Log.Cursors()
	// Retired versions come first, because their successors continue at their cursors.
	for _, retired := range []bool{true, false} {
		for _, r := range v.all {
			if (r.Retired != 0) == retired {
				v.followVersion(r, cursors)
			}
		}
	}
	for id, cursor := range cursors {
		if strings.HasPrefix(id, configuredPrefix) || v.has(id) {
			continue
		}
		// The version has expired, or a restore or a new primary has replaced the records. But this
		// node's state could also be older than its cursors.
		soon, cancel := context.WithTimeout(ctx, pollEvery)
		_, _, err := v.Host.Node().View(soon)
		if cancel(); err != nil || v.load() != nil || v.has(id) {
			return
		}
		v.abandon(id, cursor)
	}
}

func (v *supervisor) find(id string) (version, bool) {
	i := slices.IndexFunc(v.all, func(r version) bool { return r.id == id })
	if i < 0 {
		return version{}, false
	}
	return v.all[i], true
}

func (v *supervisor) has(id string) bool {
	_, found := v.find(id)
	return found
}

func (v *supervisor) followVersion(r version, cursors map[string]audit.Cursor) {
	d := v.deliveries[r.id]
	if d == nil {
		cursor, known := cursors[r.id]
		// A snapshot can have sinks that were removed since. Their records wait for an operator.
		if cursor.Done() || !known && v.seen.held {
			return
		}
		if !known {
			cursor = v.inherit(r)
		}
		cursor.Name = r.Name
		d = v.open(r.id, r.Name, r.Sink, cursor)
		defer v.start(v.lasting, d)
	}
	if r.Retired == 0 || d.retired.Load() {
		return
	}
	what := "changed"
	if r.Removed {
		what = "removed"
	}
	d.cursor.End = d.stopAfter(func() audit.Position {
		return v.note(what, r.Name, "by", r.RetiredBy, "settings", strings.Join(r.Changes, ","))
	})
	d.retired.Store(true)
	d.dirty = v.Log.Synced(v.lasting, d.cursor.End) == nil // A cursor must not know more than the disk.
	v.save(d)
}

// inherit returns the first cursor of a version: where its predecessor is, so that correcting a
// sink's settings loses nothing.
func (v *supervisor) inherit(r version) audit.Cursor {
	if old := v.deliveries[r.Previous]; old != nil && r.Retired == 0 {
		select {
		case <-old.done:
		case <-time.After(drainTime):
		}
		v.observe(old)
		v.save(old)
	}
	cursors := v.Log.Cursors()
	cursor, known := cursors[r.Previous]
	for before, ok := v.find(r.Previous); ok && !known; before, ok = v.find(before.Previous) {
		cursor, known = cursors[before.Previous]
	}
	if !known {
		cursor = v.firstCursor(r.Sink, time.Unix(0, r.Since).Add(-clockSlack))
	}
	if r.Previous == "" {
		v.noteAdded(r.Name, r.Sink, r.CreatedBy)
	}
	if cursor.Done() { // Both versions get the event about the change.
		cursor.Next = cursor.End - 1
	}
	cursor.End = 0
	return cursor
}

// abandon forgets a version that has no record anymore.
func (v *supervisor) abandon(id string, cursor audit.Cursor) {
	if d := v.deliveries[id]; d != nil {
		if !d.retired.Load() {
			d.cursor.End = d.stopAfter(func() audit.Position { return v.note("removed", d.name, "by", "a restore or replication") })
			d.retired.Store(true)
			v.drain(func(other *delivery) bool { return other == d })
		} else {
			v.halt(d)
		}
		cursor = d.cursor
	}
	if !cursor.Done() {
		v.note("abandoned", cursor.Name, "undelivered_from", fmt.Sprint(cursor.Next))
	}
	v.removeCursor(id)
}

// drain lets some deliveries catch up for a moment, and ends them.
func (v *supervisor) drain(selects func(*delivery) bool) {
	ending := slices.DeleteFunc(slices.Collect(maps.Values(v.deliveries)), func(d *delivery) bool { return !selects(d) })
	if len(ending) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(v.lasting, drainTime)
	defer cancel()
	if v.Log.Flush(ctx) == nil {
		_ = v.Log.Synced(ctx, audit.Position(v.Log.Head().Size)) // What is not synced is delivered later.
	}
	for _, d := range ending {
		d.stopAfter(v.Log.SyncedTo)
	}
	for _, d := range ending {
		if d.progress().Failure == nil {
			select {
			case <-d.done:
			case <-ctx.Done():
			}
		}
		v.halt(d)
	}
}

// release ends the delivery to a retired version whose receiver fails, if the version in use has
// delivered the same records, or if an operator has acknowledged the change.
func (v *supervisor) release(d *delivery) bool {
	r, found := v.find(d.id)
	p := d.progress()
	if !found || !d.retired.Load() || p.Failure == nil && !stalled(p) {
		return false
	}
	next, _ := current(v.all, d.name)
	successor := v.deliveries[next.id]
	covered := !r.weakened() && successor != nil && successor.cursor.Next >= d.cursor.End
	if !covered && !(r.Acknowledged && stalled(p)) {
		return false
	}
	if v.halt(d); !covered {
		v.note("abandoned", d.name, "undelivered_from", fmt.Sprint(d.cursor.Next))
	}
	d.cursor.Next, d.dirty = d.cursor.End, true
	v.save(d)
	return true
}

// watch saves cursors and raises alarms.
func (v *supervisor) watch() {
	alarms := map[string]string{}
	for _, d := range v.deliveries {
		if d.ended() {
			v.halt(d)
			continue
		}
		if v.release(d) {
			continue
		}
		v.observe(d)
		if at, ok := v.acknowledged[d.name]; ok && d.cursor.Lost != "" && !d.cursor.LostAt.After(time.Unix(0, at)) {
			d.cursor.Lost, d.cursor.LostAt, d.dirty = "", time.Time{}, true
		}
		d.incomplete.Store(d.cursor.Lost != "")
		v.alarms(d, alarms)
	}
	for _, r := range v.all {
		if !r.alarming() {
			continue
		}
		what := "changed (" + strings.Join(r.Changes, ", ") + ")"
		if r.Removed {
			what = "removed"
		}
		if r.RetiredBy != "" { // A token need not have a name.
			what += fmt.Sprintf(" by %q", r.RetiredBy)
		}
		alarms["audit-sink-changed/"+r.Name] = fmt.Sprintf("the audit sink %s was %s at %s; if that was intended, run 'conclave audit sink acknowledge %[1]s'",
			advice.Quote(r.Name), what, span.Date(time.Unix(r.Retired, 0)))
	}
	for key := range v.raised {
		if alarms[key] == "" {
			v.Host.Node().Alarm(key, "")
		}
	}
	for key, text := range alarms {
		v.Host.Node().Alarm(key, text)
	}
	v.raised = alarms
}
