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
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const prefix = "core/webhooks/"

// Store knows the webhooks and delivers events to them. Make it with New.
type Store struct {
	host domain.Host
	// raised orders events of the same millisecond.
	raised atomic.Uint32
	// delivered and lost count events since the node started.
	delivered, lost atomic.Int64
	// extra has a slot for each request beyond the first of a webhook.
	extra chan struct{}

	// mu guards what the leader knows of its deliveries, by the record of the webhook.
	mu    sync.Mutex
	lanes map[state.Key]*lane
}

// New returns a store.
func New(host domain.Host) *Store {
	return &Store{host: host, lanes: map[state.Key]*lane{}, extra: make(chan struct{}, maxExtra)}
}

var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreWithCluster, prefix+"*"),
	engine.Declare(engine.RestoreNever, eventsPrefix+"*"),
)

// Domain has the routes of webhooks and the job that delivers events.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Metrics: s,
		Records: recordKinds,
		Sys:     engine.Administering(impact.Either, s.routes()...),
		Tidy:    []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: orphans, WhileHeld: true}},
		Jobs:    []cluster.Job{{Name: "webhooks", Run: s.run}},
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

// readCallable returns the record of a webhook that may receive secret values.
func readCallable(tx *state.Tx, name string) (*peerv1.WebhookRecord, error) {
	r, err := read(tx, name)
	if err == nil && r.Webhook.Format == formatSlack {
		err = fault.New(fault.Precondition, "the webhook %s has the format slack and receives only events; use a webhook in the standard format", name)
	}
	return r, err
}

// Check fails unless a webhook with that name exists and can be used with Call.
func Check(tx *state.Tx, name string) error {
	_, err := readCallable(tx, name)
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
	r, err := readCallable(v.Begin(false), name)
	if err == nil && len(r.SuspendedBy) > 0 {
		err = ErrSuspended
	}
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
	switch {
	case in.Format != "" && in.Format != formatStandard && in.Format != formatSlack:
		return fault.New(fault.Invalid, `the format of a webhook must be "standard" or "slack"`)
	case in.Format == formatSlack && len(in.Events) == 0:
		return fault.New(fault.Invalid, `a webhook in the format slack needs events, such as "alarm.*"`)
	}
	for _, e := range in.Events {
		if !pattern.MatchString(e) {
			return fault.New(fault.Invalid, `invalid event pattern; specify an event such as rotation.failed, a prefix such as "rotation.*", or "*" for all events`)
		}
	}
	for _, label := range append([]string{in.Owner}, in.Environments...) {
		if err := engine.CheckLine("an owner or environment", label, 256); err != nil {
			return err
		}
	}
	err := termsOf(in).Check(in.Url)
	if u, _ := url.Parse(in.Url); err != nil && !in.AllowLoopback && u != nil && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()) {
		return fault.Wrap(err, fault.KindOf(err), "%s; a service on the node itself requires --allow-loopback", err)
	}
	return err
}
