package auditsink

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	// configuredPrefix begins the cursor IDs of the sinks in the node's configuration.
	configuredPrefix = "configuration."
	// A sink is failing when a batch has waited for stallAfter, and behind when its events are
	// older than behindAfter.
	stallAfter  = 15 * time.Second
	behindAfter = 5 * time.Minute
	// saveEvery bounds what is repeated after a crash.
	saveEvery = time.Second
)

// delivery is this node's delivery to one version of a sink. Only Run changes it.
type delivery struct {
	id, name string
	settings *sink.Settings
	// shipper is nil if the sink cannot be opened on this node, for the reason in broken.
	shipper *sink.Shipper
	broken  sink.Progress
	stop    context.CancelFunc
	done    chan struct{}
	retired atomic.Bool
	// incomplete mirrors cursor.Lost for other goroutines.
	incomplete atomic.Bool

	// cursor is newer than the saved one while dirty is set.
	cursor audit.Cursor
	dirty  bool
	saved  time.Time
	// What has been reported.
	failing           bool
	missing, rejected uint64
}

func (d *delivery) configured() bool { return strings.HasPrefix(d.id, configuredPrefix) }

func (d *delivery) source() string {
	if d.configured() {
		return "configuration"
	}
	return "api"
}

func (d *delivery) progress() sink.Progress {
	if d.shipper == nil {
		return d.broken
	}
	return d.shipper.Progress()
}

func (d *delivery) ended() bool {
	select {
	case <-d.done:
		return d.shipper != nil
	default:
		return false
	}
}

func stalled(p sink.Progress) bool { return !p.Waiting.IsZero() && time.Since(p.Waiting) > stallAfter }

// open prepares a delivery from a cursor. Nothing is sent before start.
func (s *Store) open(id, name string, settings *sink.Settings, cursor audit.Cursor) *delivery {
	d := &delivery{id: id, name: name, settings: settings, cursor: cursor, dirty: true, done: make(chan struct{})}
	d.incomplete.Store(cursor.Lost != "")
	scope := s.scope()
	scope.Trusted = d.configured()
	if to, err := sink.Open(settings, scope, s.source()); err != nil {
		d.broken = sink.Progress{Sent: cursor.Next, Safe: cursor.Next, Failure: err, Waiting: time.Now()}
	} else {
		d.shipper = sink.NewShipper(to, s.Log.Follow(cursor.Next))
	}
	if cursor.End > 0 {
		d.retired.Store(true)
		d.stopAfter(func() audit.Position { return cursor.End })
	}
	return d
}

func (s *Store) start(ctx context.Context, d *delivery) {
	s.save(d)
	ctx, d.stop = context.WithCancel(ctx)
	go func() {
		defer close(d.done)
		if d.shipper != nil {
			_ = d.shipper.Run(ctx) // The progress has the outcome.
		}
	}()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deliveries[d.id] = d
}

func (d *delivery) stopAfter(last func() audit.Position) audit.Position {
	if d.shipper == nil {
		return last()
	}
	return d.shipper.StopAfter(last)
}

// halt ends a delivery and saves its cursor.
func (s *Store) halt(d *delivery) {
	d.stop()
	<-d.done
	s.observe(d)
	s.save(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.deliveries, d.id)
}

func (s *Store) save(d *delivery) {
	if !d.dirty {
		return
	}
	err := s.Log.SaveCursor(d.id, d.cursor)
	if err != nil && time.Since(s.complained) > time.Minute {
		s.complained = time.Now()
		s.Host.Logger().Error("cannot save the cursor of an audit sink; a restart would send its records again", "cause", err)
	}
	d.dirty, d.saved = err != nil, time.Now()
}

// note appends an event about a sink, which no filter drops, and returns the position after it.
func (s *Store) note(what, name string, fields ...string) audit.Position {
	r := &audit.Record{Kind: audit.Event, Time: time.Now(), ID: state.NewID(), Path: "sys/audit/sink/" + what, Fields: []audit.Field{{Name: "sink", Value: name}}}
	for i := 0; i < len(fields); i += 2 {
		if fields[i+1] != "" {
			r.Fields = append(r.Fields, audit.Field{Name: fields[i], Value: fields[i+1]})
		}
	}
	p, err := s.Log.Append(trail.Redact(format.Rated(r)))
	if err != nil {
		s.Host.Logger().Error("cannot write an event about an audit sink", "event", what, "cause", err)
		return s.Log.SyncedTo()
	}
	return p
}

// observe moves the cursor, and writes one event for each change of the sink's state.
func (s *Store) observe(d *delivery) {
	p := d.progress()
	if p.Safe != d.cursor.Next {
		d.cursor.Next, d.dirty = p.Safe, true
	}
	if p.Missing > d.missing {
		s.note("incomplete", d.name, "missing", strconv.FormatUint(p.Missing-d.missing, 10), "last", fmt.Sprint(p.Gap.Last))
		d.missing, d.cursor.Lost, d.cursor.LostAt, d.dirty = p.Missing, p.Gap.Error()+" from the log", s.Host.Node().Now(), true
	}
	if p.Rejected > d.rejected {
		d.rejected, d.cursor.Lost, d.cursor.LostAt, d.dirty = p.Rejected, "the receiver rejected events permanently", s.Host.Node().Now(), true
	}
	switch failing := stalled(p); {
	case failing == d.failing, d.retired.Load():
	case failing:
		d.failing = true
		s.note("failing", d.name, "cause", failureOf(p))
	default:
		d.failing = false
		s.note("recovered", d.name)
	}
	if time.Since(d.saved) >= saveEvery {
		s.save(d)
	}
}

// alarms adds what is wrong with a delivery.
func (s *Store) alarms(d *delivery, all map[string]string) {
	node, p := member.NodeID(s.Host.Self()), d.progress()
	switch {
	case d.retired.Load():
		return
	case stalled(p):
		all["audit-sink/"+d.name] = fmt.Sprintf("%s cannot deliver to the audit sink %s since %s: %s; the records wait in its log",
			node, d.name, span.Date(p.Waiting), failureOf(p))
	case lag(p) > behindAfter:
		all["audit-sink/"+d.name] = fmt.Sprintf("the audit sink %s is more than %s behind the log of %s; see 'conclave audit sink list'", d.name, span.String(behindAfter), node)
	}
	if d.cursor.Lost != "" {
		all["audit-sink-gap/"+d.name] = fmt.Sprintf("the audit sink %s lacks records of %s: %s; send them with 'conclave audit ship', then run 'conclave audit sink acknowledge %[1]s'",
			advice.Quote(d.name), node, d.cursor.Lost)
	}
}
