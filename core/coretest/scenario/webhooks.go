package scenario

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Receiver is a webhook endpoint that records its requests.
type Receiver struct {
	*httptest.Server
	mu sync.Mutex
	// answer is called with the number of the request, from 1 on.
	answer func(w http.ResponseWriter, r *http.Request, n int)
	got    []Delivery
}

// Delivery is one request to a Receiver.
type Delivery struct {
	Header http.Header
	Body   string
}

// Receive starts a Receiver. Without a handler, it accepts every request.
func Receive(t *testing.T, answer func(w http.ResponseWriter, r *http.Request, n int)) *Receiver {
	r := &Receiver{answer: answer}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		body, _ := io.ReadAll(q.Body)
		r.mu.Lock()
		r.got = append(r.got, Delivery{q.Header, string(body)})
		n := len(r.got)
		r.mu.Unlock()
		if answer != nil {
			answer(w, q, n)
		}
	}))
	t.Cleanup(r.Close)
	return r
}

// All returns the deliveries so far.
func (r *Receiver) All() []Delivery {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.got)
}

// AddWebhook creates a webhook, and returns its key.
func (s *Stage) AddWebhook(name, url string, events ...string) (key string) {
	s.Helper()
	input, _ := json.Marshal(map[string]any{"url": url, "events": events, "allow_loopback": true})
	return s.Op(engine.Write, "sys/webhooks/"+name, string(input)).Text("signing_key")
}

// Event is the body of a delivery.
type Event struct {
	Type, ID string
	Data     map[string]string
}

// PendingEvents returns the events that wait for any webhook of the root namespace.
func (s *Stage) PendingEvents() (all []Event) {
	s.Helper()
	root, err := s.Services.Host.View()
	if err != nil {
		s.Fatal(err)
	}
	for path := range root.Scan("core/webhook-events/", "") {
		var e Event
		stored, err := state.Read(root.Begin(false), path, new(peerv1.WebhookEvent))
		if err = errors.Join(err, json.Unmarshal(stored.Body, &e)); err != nil {
			s.Fatal(err)
		}
		all = append(all, e)
	}
	return all
}

// WebhookLeader delivers events like a leader, with its own state in memory.
type WebhookLeader struct {
	*Stage
	*webhook.Store
}

// LeadWebhooks returns a leader that has not delivered anything yet.
func (s *Stage) LeadWebhooks() *WebhookLeader {
	return &WebhookLeader{s, webhook.New(unlogged{s.Services.Host})}
}

// unlogged lets a test raise events that the catalog does not describe.
type unlogged struct{ domain.Host }

func (unlogged) Logger() *slog.Logger { return slog.New(slog.DiscardHandler) }

// During runs the job of the leader while a test does something.
func (l *WebhookLeader) During(do func()) {
	ctx, end := context.WithCancel(l.Context())
	var job sync.WaitGroup
	job.Go(func() {
		if err := l.Domain().Jobs[0].Run(ctx, 1); err != nil {
			l.Error(err)
		}
	})
	defer job.Wait()
	defer end()
	do()
}

// RaiseEvents has events happen in the namespace of the stage.
func (l *WebhookLeader) RaiseEvents(events ...string) {
	l.Helper()
	root, err := l.Services.Host.View()
	if err != nil {
		l.Fatal(err)
	}
	at, err := state.Within(root, l.Namespace)
	if err != nil {
		l.Fatal(err)
	}
	tx := at.View().Begin(true)
	for _, e := range events {
		if err := l.Raise(tx, l.Node.Now(), e, map[string]any{"path": "secret/data/app"}); err != nil {
			l.Fatal(fault.Detail(err))
		}
	}
	if verdict, err := l.Node.Propose(l.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		l.Fatalf("the events are not committed: %v", err)
	}
}
