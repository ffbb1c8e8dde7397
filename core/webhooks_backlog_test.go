package core_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsize"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

type event struct {
	Type, ID string
	Data     map[string]string
}

// events returns the events that have arrived, without duplicates.
func (r *receiver) events(t testing.TB) (all []event) {
	seen := map[string]bool{}
	for _, got := range r.all() {
		var e event
		if err := json.Unmarshal([]byte(got.body), &e); err != nil {
			t.Fatal(err)
		}
		if !seen[e.ID] {
			seen[e.ID], all = true, append(all, e)
		}
	}
	return all
}

// drain waits until the webhook has no pending events, for as long as events keep arriving.
func (s *stage) drain(name string, r *receiver) (status answer) {
	s.Helper()
	for {
		before := len(r.all())
		testwait.Eventually(s, func() error {
			if status = s.op(engine.Read, "sys/webhooks/"+name, ""); status.number("waiting") > 0 && len(r.all()) == before {
				return fmt.Errorf("no event arrives: %v", status)
			}
			return nil
		})
		if status.number("waiting") == 0 {
			return status
		}
		<-time.After(50 * time.Millisecond)
	}
}

// The oldest events were dropped whenever more than 1,000 were pending, even if the receiver
// accepted every request. A short outage during a burst must not lose events either.
func TestHealthyWebhookLosesNoEvents(t *testing.T) {
	t.Parallel()
	for name, respond := range map[string]func(http.ResponseWriter, *http.Request, int){
		"healthy": nil, "briefly down": status(200, 503, 503, 200),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, r := setUp(t).unseal(), receive(t, respond)
			s.hook("ops", r.URL, "*")
			s.lead().raise(slices.Repeat([]string{"rotation.finished"}, 1100)...)
			defer s.RunJobs("webhooks")()
			if status := s.drain("ops", r); status.number("dropped") != 0 || len(r.events(t)) != 1100 {
				t.Errorf("%d of 1100 events arrived: %v", len(r.events(t)), status)
			}
		})
	}
}

func TestLargeOrderDeliversEveryEvent(t *testing.T) {
	t.Parallel()
	secrets := testsize.Rounds(10_000, 150)
	r := setUpResponse(t)
	hanging := receive(t, func(_ http.ResponseWriter, q *http.Request, _ int) { <-q.Context().Done() })
	team := r.tenant("team")
	team.op(engine.Write, "sys/webhooks/ops", `{"url": "https://localhost/", "events": "*"}`)
	team.callsItself(hanging.URL)
	team.lead().raise(slices.Repeat([]string{"rotation.finished"}, 200)...)

	var active atomic.Int64
	healthy := receive(t, func(http.ResponseWriter, *http.Request, int) {
		if active.Add(1) > 16 {
			t.Error("more than 16 requests are in flight")
		}
		defer active.Add(-1)
		<-time.After(20 * time.Millisecond)
	})
	r.hook("ops", healthy.URL, "rotation.*")
	for i := range secrets {
		r.must(engine.Write, fmt.Sprint("secret/data/ci/many/", i), classed("first", conclavev1.Class_CLASS_PASSWORD))
	}
	said := r.give(statement("path=secret/ci/many", order.Rotate))
	defer r.runJobs()()
	hanging.has(t, 1)
	for done := false; !done; {
		before := len(healthy.all())
		testwait.Eventually(t, func() error {
			if done = r.stateOf(said) == order.Done; !done && len(healthy.all()) < before+100 {
				return fmt.Errorf("the order makes no progress after %d events", before)
			}
			return nil
		})
	}
	if status := r.drain("ops", healthy); status.number("dropped")+status.number("given_up") != 0 {
		t.Errorf("events were lost: %v", status)
	}
	byPath := map[string][]string{}
	for _, e := range healthy.events(t) {
		if e.Type != "rotation.stragglers" {
			byPath[e.Data["path"]] = append(byPath[e.Data["path"]], e.Type)
		}
	}
	for i := range secrets {
		if got := strings.Join(byPath[fmt.Sprint("secret/ci/many/", i)], " "); got != "rotation.begun rotation.promoted rotation.finished" {
			t.Fatalf("the events of secret %d are %q", i, got)
		}
	}
}

// The URL was a cleartext field of the audit record, and part of the logged cause of a failure.
func TestWebhookURLIsNotLogged(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	r := receive(t, func(http.ResponseWriter, *http.Request, int) { panic(http.ErrAbortHandler) })
	private := rand.Text()
	s.hook("ops", r.URL+"/"+private+"?key="+private, "*")
	_, err := s.as("", engine.Write, "sys/webhooks/ops/test", "")
	if err == nil {
		t.Fatal("the test of a broken receiver succeeded")
	}
	for place, text := range map[string]string{"error": err.Error(), "audit log": s.recorded(), "server log": s.Logged.String()} {
		if strings.Contains(text, private) {
			t.Errorf("the %s contains the URL", place)
		}
	}
	if !strings.Contains(s.recorded(), r.URL) {
		t.Error("the audit log does not name the host")
	}
}

type withLateAlarm struct {
	*alone
	text atomic.Pointer[string]
}

func (n *withLateAlarm) Alarm(key, text string) {
	if key == "webhooks-late" {
		n.text.Store(&text)
	}
}

// A receiver that rejected every event raised no alarm for three days, and a slow one never did.
func TestLateEventsRaiseAnAlarm(t *testing.T) {
	t.Parallel()
	for name, events := range map[string][2]string{
		"urgent": {"alarm.raised", "rotation.finished"}, "behind a new urgent event": {"rotation.finished", "alarm.raised"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := setUp(t).unseal()
			n := &withLateAlarm{alone: s.node}
			s.core.Join(n)
			var up atomic.Bool
			r := receive(t, func(w http.ResponseWriter, _ *http.Request, _ int) {
				if !up.Load() {
					w.WriteHeader(http.StatusNotFound)
				}
			})
			awaitAlarm := func(want bool) {
				t.Helper()
				n.text.Store(nil)
				testwait.Eventually(t, func() error {
					if text := n.text.Load(); text == nil || strings.Contains(*text, "(ops)") != want {
						return fmt.Errorf("the alarm is not raised=%t", want)
					}
					return nil
				})
			}
			s.hook("ops", r.URL, "*")
			s.lead().raise(events[0])
			s.later(59 * time.Minute)
			s.lead().raise(events[1])
			stop := s.RunJobs("webhooks")
			awaitAlarm(false)
			stop()
			s.later(time.Minute)
			defer s.RunJobs("webhooks")()
			awaitAlarm(true)
			up.Store(true)
			s.op(engine.Write, "sys/webhooks/ops/test", "")
			awaitAlarm(false)
		})
	}
}
