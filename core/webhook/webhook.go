// Package webhook calls HTTP services of users: it tells them of events, and asks them to do
// something now.
//
// An event is a record of the namespace in which it happens, written by the transaction that says
// what has happened. The leader sends it until the service has taken it, so it arrives at least
// once, also when leaders change. Each request is signed by the public scheme of "Standard
// Webhooks", and its id tells repetitions.
package webhook

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	prefix = "core/webhooks/"
	// eventsPrefix has a folder for each webhook by its name, in it one by its id, and there the
	// events in the order of their time.
	eventsPrefix = "core/webhook-events/"
)

// Store knows the webhooks and delivers events to them. Make it with New.
type Store struct {
	host domain.Host
	// raised orders events of the same millisecond.
	raised atomic.Uint32
	// delivered counts the events that are not on record yet.
	delivered atomic.Int64

	// mu guards what the leader knows of its deliveries, by the record of the webhook.
	mu    sync.Mutex
	lanes map[state.Key]*lane
}

// New returns a store.
func New(host domain.Host) *Store { return &Store{host: host, lanes: map[state.Key]*lane{}} }

var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreWithCluster, prefix+"*"),
	engine.Declare(engine.RestoreNever, eventsPrefix+"*"),
)

// Domain has the routes of webhooks and the job that delivers events.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Records: recordKinds,
		Sys:     s.routes(),
		Tidy:    []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: orphans}},
		Jobs:    []cluster.Job{{Name: "webhooks", Run: s.run}},
	}
}

// message is what a webhook gets of an event.
type message struct {
	Type      string         `json:"type"`
	Timestamp time.Time      `json:"timestamp"`
	ID        string         `json:"id"`
	Cluster   string         `json:"cluster"`
	Epoch     uint64         `json:"epoch"`
	Namespace string         `json:"namespace"`
	Data      map[string]any `json:"data"`
}

// encode writes an event that happens in a namespace.
func (s *Store) encode(in *state.View, now time.Time, id, kind string, data map[string]any) ([]byte, error) {
	path, err := in.Path()
	if err != nil {
		return nil, err
	}
	if data == nil {
		data = map[string]any{}
	}
	return json.Marshal(message{kind, now.UTC().Truncate(time.Second), id, state.Cluster(s.host.State()), in.Revision().Epoch, path, data})
}

// Raise buffers an event for each webhook of the namespace of tx that wants it. It is delivered
// after the commit, at least once. The data names what the event is about, and has no value of a
// secret.
func (s *Store) Raise(tx *state.Tx, now time.Time, event string, data map[string]any) error {
	var e *peerv1.WebhookEvent
	for path := range tx.View.Scan(prefix, "") {
		r, err := state.Read(tx, path, new(peerv1.WebhookRecord))
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(r.Webhook.GetEvents(), func(pattern string) bool { return engine.Glob(pattern, event) }) {
			continue
		}
		if e == nil {
			e = &peerv1.WebhookEvent{Id: state.NewID(), Type: event, Created: now.Unix()}
			if e.Body, err = s.encode(tx.View, now, e.Id, event, data); err != nil {
				return err
			}
		}
		at := fmt.Sprintf("%s%013x-%08x-%s", eventsOf(path, r), now.UnixMilli(), s.raised.Add(1), e.Id)
		if err := state.Write(tx, at, e, 0); err != nil {
			return err
		}
	}
	return nil
}

// eventsOf is where the events of a webhook lie, by the path of its record.
func eventsOf(path string, r *peerv1.WebhookRecord) string {
	return eventsPrefix + strings.TrimPrefix(path, prefix) + "/" + r.Id + "/"
}

// orphans are events of webhooks that were deleted.
func orphans(v *state.View, _ time.Time) (found []string) {
	for name := range waiting(v) {
		r, err := state.Read(v.Begin(false), prefix+name, new(peerv1.WebhookRecord))
		if err != nil {
			continue
		}
		own := eventsOf(prefix+name, r)
		for path := range v.Scan(eventsPrefix+name+"/", "") {
			if !strings.HasPrefix(path, own) {
				found = append(found, path)
			}
		}
	}
	return found
}

// waiting yields the names under which there are events.
func waiting(v *state.View) func(yield func(name string) bool) {
	return func(yield func(string) bool) {
		for name := range engine.Names(v.Begin(false).Below(eventsPrefix), "", "") {
			if !yield(strings.TrimSuffix(name, "/")) {
				return
			}
		}
	}
}

var errNone = fault.New(fault.NotFound, "there is no such webhook; see 'conclave webhook list'")

// load returns the record of a webhook, empty if there is none. Its times are by the clock of now.
func load(tx *state.Tx, name string) (*peerv1.WebhookRecord, error) {
	r, err := state.Read(tx, prefix+name, new(peerv1.WebhookRecord))
	for _, k := range r.GetKeys() {
		if k.Until != 0 {
			k.Until -= tx.Older(prefix + name)
		}
	}
	return r, err
}

// read returns the record of a webhook that there is.
func read(tx *state.Tx, name string) (*peerv1.WebhookRecord, error) {
	r, err := load(tx, name)
	if err == nil && r.Webhook == nil {
		err = errNone
	}
	return r, err
}

// Check fails unless there is a webhook of that name.
func Check(tx *state.Tx, name string) error {
	_, err := read(tx, name)
	return err
}

// Call sends a signed request to a webhook and returns what it answered, an error unless the status
// is 2xx. The id tells repetitions. No keys are in use while the webhook works, and the caller
// should hold none either.
func (s *Store) Call(ctx context.Context, v *state.View, name, id string, body []byte) (answer []byte, err error) {
	if id == "" || strings.ContainsFunc(id, func(r rune) bool { return r <= ' ' || r == '.' || r > '~' }) {
		// A full stop ends the id in what is signed, so another request could have the signature.
		return nil, fault.New(fault.Internal, "a webhook request ID can contain only letters, digits and hyphens")
	}
	done, err := s.host.Use()
	if err != nil {
		return nil, err
	}
	r, err := read(v.Begin(false), name)
	if err != nil {
		done()
		return nil, err
	}
	m := s.prepare(name, r, id, body)
	done()
	a, err := m.send(ctx)
	if err != nil {
		return nil, err
	}
	return a.Body, nil
}

// check finds what is wrong with the settings of a webhook.
func check(in *conclavev1.Webhook) error {
	if len(in.Events) > maxPatterns {
		return fault.New(fault.Invalid, "a webhook can have at most %d event patterns", maxPatterns)
	}
	for _, e := range in.Events {
		if !pattern.MatchString(e) {
			return fault.New(fault.Invalid, `invalid event pattern; specify an event such as rotation.failed, a prefix such as "rotation.*", or "*" for all events`)
		}
	}
	err := termsOf(in).Check(in.Url)
	if u, _ := url.Parse(in.Url); err != nil && !in.AllowLoopback && u != nil && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()) {
		return fault.Wrap(err, fault.KindOf(err), "%s; a service on the node itself requires --allow-loopback", err)
	}
	return err
}
