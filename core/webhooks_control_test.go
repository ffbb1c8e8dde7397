package core_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// pendingEvents returns the events that wait for any webhook of the root namespace.
func (s *stage) pendingEvents() (all []event) {
	s.Helper()
	root, err := s.core.Host().View()
	if err != nil {
		s.Fatal(err)
	}
	for path := range root.Scan("core/webhook-events/", "") {
		var e event
		stored, err := state.Read(root.Begin(false), path, new(peerv1.WebhookEvent))
		if err = errors.Join(err, json.Unmarshal(stored.Body, &e)); err != nil {
			s.Fatal(err)
		}
		all = append(all, e)
	}
	return all
}

func TestSlackWebhook(t *testing.T) {
	t.Parallel()
	s, r, private := setUp(t).unseal(), receive(t, nil), rand.Text()
	settings := fmt.Sprintf(`{"url": "%s/%s", "events": "*", "format": "slack", "allow_loopback": true}`, r.URL, private)
	if key := s.op(engine.Write, "sys/webhooks/chat", settings).text("signing_key"); key != "" {
		t.Error("a Slack webhook has a signing key")
	}
	l := s.lead()
	s.commitDirectly(func(tx *state.Tx) error {
		return l.Raise(tx, s.node.Now(), "rotation.overdue", map[string]any{"path": "secret/a", "owner": "`<!channel>\n&"})
	})
	l.raise(slices.Repeat([]string{"rotation.finished"}, 40)...)
	l.during(s.quiet)
	var texts []string
	for _, got := range r.all() {
		var m struct{ Text string }
		if err := json.Unmarshal([]byte(got.body), &m); err != nil || len(m.Text) > 4000 {
			t.Fatalf("a message is %s: %v", got.body, err)
		}
		texts = append(texts, m.Text)
	}
	const want = "*rotation.overdue*: A secret is past its rotation time and has no exception.\npath: `secret/a`\nowner: `'&lt;!channel&gt; &amp;`\n"
	if !strings.HasPrefix(texts[0], want) || len(texts) != 3 || strings.Count(strings.Join(texts, ""), "*rotation.finished*") != 40 {
		t.Errorf("the messages are %q", texts)
	}
	status := s.op(engine.Read, "sys/webhooks/chat", "")
	if status.text("url") != r.URL || strings.Contains(fmt.Sprint(status)+s.recorded()+s.Logged.String(), private) {
		t.Errorf("the URL is disclosed: %v", status)
	}
	for path, input := range map[string]string{
		"sys/rotation/policies/p": `{"path": "secret/*", "max_age": "9d", "rotator": "webhook", "webhook": "chat"}`,
		"sys/webhooks/chat":       strings.Replace(settings, "slack", "standard", 1),
	} {
		if _, err := s.as("", engine.Write, path, input); err == nil || !strings.Contains(err.Error(), "format slack") {
			t.Errorf("%s: %v", path, err)
		}
	}
	s.setFormat(2)
	if _, err := s.as("", engine.Write, "sys/webhooks/other", settings); !fault.Is(err, fault.Precondition) {
		t.Errorf("a cluster with older nodes stores a Slack URL: %v", err)
	}
}

func TestWebhookHeedsRetryAfter(t *testing.T) {
	t.Parallel()
	s, r := setUp(t).unseal(), receive(t, func(w http.ResponseWriter, _ *http.Request, _ int) {
		w.Header().Set("Retry-After", "3000")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	s.hook("ops", r.URL, "*")
	s.lead().raise("rotation.failed")
	defer s.RunJobs("webhooks")()
	testwait.Eventually(t, func() error {
		status := s.op(engine.Read, "sys/webhooks/ops", "")
		if next, _ := time.Parse(time.RFC3339, status.text("next")); next.Sub(s.node.Now()) < 40*time.Minute {
			return fmt.Errorf("the webhook is %v", status)
		}
		return nil
	})
}

func TestStatus410DisablesAWebhook(t *testing.T) {
	t.Parallel()
	s, gone, other := setUp(t).unseal(), receive(t, status(410, 200)), receive(t, nil)
	n := &alarming{alone: s.node}
	s.core.Join(n)
	s.hook("ops", gone.URL, "*")
	s.lead().raise("rotation.failed")
	s.lead().during(func() {
		testwait.Eventually(t, func() error { return n.rings(true) })
	})
	s.hook("other", other.URL, "*")
	s.lead().raise("rotation.overdue")
	defer s.RunJobs("webhooks")() // a new leader
	s.drain("other", other)
	testwait.Eventually(t, func() error { return n.rings(true) })
	if status := s.op(engine.Read, "sys/webhooks/ops", ""); status["disabled"] != true || status.number("waiting") != 2 || len(gone.all()) != 1 {
		t.Errorf("after %d requests the webhook is %v", len(gone.all()), status)
	}
	s.op(engine.Write, "sys/webhooks/ops/test", "")
	s.quiet()
	testwait.Eventually(t, func() error { return n.rings(false) })
}

func TestSuspendedWebhookGetsNoRequests(t *testing.T) {
	t.Parallel()
	s, theirs, other := setUp(t).unseal(), receive(t, nil), receive(t, nil)
	s.newApprover("lead").hook("theirs", theirs.URL, "*")
	var before *webhook.Info
	s.commitDirectly(func(tx *state.Tx) (err error) {
		before, err = webhook.Lookup(tx, "theirs")
		return errors.Join(err, webhook.Suspend(tx, "theirs", "one"), webhook.Suspend(tx, "theirs", "two"), webhook.Suspend(tx, "missing", "one"))
	})
	if before.Author.GetCertificate() != "lead" || before.Host != theirs.URL {
		t.Errorf("the webhook is %+v", before)
	}
	s.hook("theirs", theirs.URL+"/moved", "*")
	s.commitDirectly(func(tx *state.Tx) error {
		if after, err := webhook.Lookup(tx, "theirs"); err != nil || after.Binding == before.Binding {
			t.Errorf("a new URL keeps the binding: %v", err)
		}
		return webhook.Resume(tx, "theirs", "one")
	})

	// While it is suspended, it keeps 1,000 old events and drops routine events first.
	l := s.lead()
	l.raise("secret.expiring")
	l.raise(slices.Repeat([]string{"rotation.finished"}, 1001)...)
	s.tick(2 * time.Hour)
	s.hook("other", other.URL, "*")
	l.raise("rotation.failed")
	defer s.RunJobs("webhooks")()
	s.drain("other", other)
	testwait.Eventually(t, func() error { return s.hasBelow("core/webhook-events/", 1001) })
	if first := s.pendingEvents()[0]; first.Type != "secret.expiring" {
		t.Errorf("the warning was dropped; the oldest event is %v", first)
	}
	root, _ := s.core.Host().View()
	_, called := l.Call(t.Context(), root, "theirs", "step", nil)
	_, tested := s.as("", engine.Write, "sys/webhooks/theirs/test", "")
	if called != webhook.ErrSuspended || tested == nil || len(theirs.all()) != 0 {
		t.Errorf("%d requests arrived; call: %v, test: %v", len(theirs.all()), called, tested)
	}
	s.op(engine.Write, "sys/webhooks/theirs/resume", "")
	theirs.has(t, 1)
}

func TestUrgentEventsOvertakeABacklog(t *testing.T) {
	t.Parallel()
	for routine, position := range map[int]int{3: 3, 120: 0} {
		s, r := setUp(t).unseal(), receive(t, nil)
		s.hook("ops", r.URL, "*")
		l := s.lead()
		l.raise(append(slices.Repeat([]string{"rotation.finished"}, routine), "alarm.raised")...)
		l.during(s.quiet)
		if got := slices.IndexFunc(r.events(t), func(e event) bool { return e.Type == "alarm.raised" }); got != position {
			t.Errorf("behind %d events, the alarm arrives at position %d", routine, got)
		}
	}
}

type withAlarms struct {
	*alone
	active atomic.Pointer[[]cluster.Alarm]
}

func (n *withAlarms) ActiveAlarms() []cluster.Alarm { return *n.active.Load() }

func TestAlarmsRaiseEvents(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		n := &withAlarms{alone: s.node}
		s.core.Join(n)
		s.hook("ops", "https://hooks.example/", "alarm.*") // no job delivers
		term := func(lasts time.Duration, want string, active ...cluster.Alarm) {
			t.Helper()
			n.active.Store(&active)
			stop := s.RunJobs("alarm-events")
			<-time.After(lasts)
			stop()
			var got []string
			for _, e := range s.pendingEvents() {
				got = append(got, fmt.Sprint(e.Type, " ", e.Data["alarm"], " ", e.Data["node"], " ", e.Data["message"]))
			}
			if strings.Join(got, "; ") != want {
				t.Errorf("the events are %q, want %q", got, want)
			}
		}
		const raised = "alarm.raised disk n1 90% full"
		term(time.Minute, "")
		term(time.Minute, raised, cluster.Alarm{ID: "disk", Message: "90% full"})
		term(10*time.Second, raised) // a new leader has not noticed the cause yet
		term(time.Minute, raised, cluster.Alarm{ID: "disk", Message: "95% full"})
		term(time.Minute, raised+"; alarm.cleared disk n1 90% full")
	})
}
