package scenarios_test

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
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// eventsOf returns the events that have arrived, without duplicates.
func eventsOf(r *scenario.Receiver, t testing.TB) (all []scenario.Event) {
	seen := map[string]bool{}
	for _, got := range r.All() {
		var e scenario.Event
		if err := json.Unmarshal([]byte(got.Body), &e); err != nil {
			t.Fatal(err)
		}
		if !seen[e.ID] {
			seen[e.ID], all = true, append(all, e)
		}
	}
	return all
}

// drain waits until the webhook has no pending events, for as long as events keep arriving.
func drain(s *scenario.Stage, name string, r *scenario.Receiver) (status scenario.Output) {
	s.Helper()
	for {
		before := len(r.All())
		testwait.Eventually(s, func() error {
			if status = s.Op(engine.Read, "sys/webhooks/"+name, ""); numberField(status, "waiting") > 0 && len(r.All()) == before {
				return fmt.Errorf("no event arrives: %v", status)
			}
			return nil
		})
		if numberField(status, "waiting") == 0 {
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
			s, r := scenario.New(t).Unseal(), scenario.Receive(t, respond)
			s.AddWebhook("ops", r.URL, "*")
			s.LeadWebhooks().RaiseEvents(slices.Repeat([]string{"rotation.finished"}, 1100)...)
			defer s.RunJobs("webhooks")()
			if status := drain(s, "ops", r); numberField(status, "dropped") != 0 || len(eventsOf(r, t)) != 1100 {
				t.Errorf("%d of 1100 events arrived: %v", len(eventsOf(r, t)), status)
			}
		})
	}
}

func TestLargeOrderDeliversEveryEvent(t *testing.T) {
	t.Parallel()
	secrets := testsize.Rounds(10_000, 150)
	r := scenario.NewIncident(t)
	hanging := scenario.Receive(t, func(_ http.ResponseWriter, q *http.Request, _ int) { <-q.Context().Done() })
	team := r.NewNamespace("team")
	team.Op(engine.Write, "sys/webhooks/ops", `{"url": "https://localhost/", "events": "*"}`)
	callsItself(team, hanging.URL)
	team.LeadWebhooks().RaiseEvents(slices.Repeat([]string{"rotation.finished"}, 200)...)

	var active atomic.Int64
	healthy := scenario.Receive(t, func(http.ResponseWriter, *http.Request, int) {
		if active.Add(1) > 16 {
			t.Error("more than 16 requests are in flight")
		}
		defer active.Add(-1)
		<-time.After(20 * time.Millisecond)
	})
	r.AddWebhook("ops", healthy.URL, "rotation.*")
	for i := range secrets {
		r.Must(engine.Write, fmt.Sprint("secret/data/ci/many/", i), scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	}
	said := r.Activate(scenario.Statement("path=secret/ci/many", order.Rotate))
	defer r.RunJobs()()
	hasDeliveries(hanging, t, 1)
	for done := false; !done; {
		before := len(healthy.All())
		testwait.Eventually(t, func() error {
			if done = r.StateOf(said) == order.Done; !done && len(healthy.All()) < before+100 {
				return fmt.Errorf("the order makes no progress after %d events", before)
			}
			return nil
		})
	}
	if status := drain(r.Stage, "ops", healthy); numberField(status, "dropped")+numberField(status, "given_up") != 0 {
		t.Errorf("events were lost: %v", status)
	}
	byPath := map[string][]string{}
	for _, e := range eventsOf(healthy, t) {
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
	s := scenario.New(t).Unseal()
	r := scenario.Receive(t, func(http.ResponseWriter, *http.Request, int) { panic(http.ErrAbortHandler) })
	private := rand.Text()
	s.AddWebhook("ops", r.URL+"/"+private+"?key="+private, "*")
	_, err := s.As("", engine.Write, "sys/webhooks/ops/test", "")
	if err == nil {
		t.Fatal("the test of a broken receiver succeeded")
	}
	for place, text := range map[string]string{"error": err.Error(), "audit log": s.AuditText(), "server log": s.Logged.String()} {
		if strings.Contains(text, private) {
			t.Errorf("the %s contains the URL", place)
		}
	}
	if !strings.Contains(s.AuditText(), r.URL) {
		t.Error("the audit log does not name the host")
	}
}

type withLateAlarm struct {
	*scenario.Node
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
			s := scenario.New(t).Unseal()
			n := &withLateAlarm{Node: s.Node}
			s.Core.Join(n)
			var up atomic.Bool
			r := scenario.Receive(t, func(w http.ResponseWriter, _ *http.Request, _ int) {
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
			s.AddWebhook("ops", r.URL, "*")
			s.LeadWebhooks().RaiseEvents(events[0])
			s.Advance(59 * time.Minute)
			s.LeadWebhooks().RaiseEvents(events[1])
			stop := s.RunJobs("webhooks")
			awaitAlarm(false)
			stop()
			s.Advance(time.Minute)
			defer s.RunJobs("webhooks")()
			awaitAlarm(true)
			up.Store(true)
			s.Op(engine.Write, "sys/webhooks/ops/test", "")
			awaitAlarm(false)
		})
	}
}
