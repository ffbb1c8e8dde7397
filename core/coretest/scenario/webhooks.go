package scenario

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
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
