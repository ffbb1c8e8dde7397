package scenarios_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func deliveryID(r scenario.Delivery) string { return r.Header.Get("webhook-id") }

// hasDeliveries waits for a number of requests.
func hasDeliveries(r *scenario.Receiver, t *testing.T, n int) []scenario.Delivery {
	t.Helper()
	testwait.Eventually(t, func() error {
		if got := len(r.All()); got < n {
			return fmt.Errorf("%d requests have arrived, not %d", got, n)
		}
		return nil
	})
	return r.All()
}

func status(codes ...int) func(http.ResponseWriter, *http.Request, int) {
	return func(w http.ResponseWriter, _ *http.Request, n int) { w.WriteHeader(codes[min(n, len(codes))-1]) }
}

// quiet waits until no event waits any more.
func quiet(s *scenario.Stage) {
	s.Helper()
	testwait.Eventually(s, func() error { return s.HasBelow("core/webhook-events/", 0) })
}

func ids(all []scenario.Delivery) (ids []string) {
	for _, r := range all {
		ids = append(ids, deliveryID(r))
	}
	return ids
}

func TestEventsReachTheWebhooksThatWantThem(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	all, some, none := scenario.Receive(t, nil), scenario.Receive(t, nil), scenario.Receive(t, nil)
	s.AddWebhook("all", all.URL, "*")
	s.AddWebhook("some", some.URL, "secret.expires", "rotation.*")
	s.AddWebhook("none", none.URL)
	l := s.LeadWebhooks()
	l.RaiseEvents("rotation.overdue", "secret.expires", "secret.expired", "rotation.failed")
	l.During(func() {
		hasDeliveries(all, t, 4)
		hasDeliveries(some, t, 3)
		quiet(s)
	})
	var types []string
	for _, r := range some.All() {
		var m struct {
			Type, ID, Cluster, Namespace string
			Timestamp                    time.Time
			Data                         map[string]string
		}
		if err := json.Unmarshal([]byte(r.Body), &m); err != nil {
			t.Fatal(err)
		}
		if m.ID != deliveryID(r) || m.Cluster != "testcluster" || m.Namespace != "" || m.Data["path"] != "secret/data/app" || m.Timestamp.Unix() != s.Node.Now().Unix() {
			t.Errorf("%s has the id %s and says %s", m.Type, deliveryID(r), r.Body)
		}
		types = append(types, m.Type)
	}
	if want := []string{"rotation.overdue", "secret.expires", "rotation.failed"}; !slices.Equal(types, want) {
		t.Errorf("the events arrive as %v, not %v", types, want)
	}
	if n := len(none.All()); n != 0 {
		t.Errorf("%d events went to a webhook that wants none", n)
	}
}

// An event arrives until the webhook has taken it, and then no more, also when the leader changes.
func TestEventsArriveAtLeastOnce(t *testing.T) {
	t.Parallel()
	broken := func(w http.ResponseWriter, _ *http.Request, n int) {
		if n == 1 {
			panic(http.ErrAbortHandler)
		}
	}
	twice := func(w http.ResponseWriter, _ *http.Request, _ int) {
		c, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			_, _ = io.WriteString(c, "HTTP/1.1 204 No Content\r\n\r\nHTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n")
			_ = c.Close()
		}
	}
	away := func(w http.ResponseWriter, r *http.Request, n int) {
		if n == 1 {
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		}
	}
	for name, tt := range map[string]struct {
		answer   func(http.ResponseWriter, *http.Request, int)
		requests int
	}{
		"takes it": {nil, 1}, "fails": {status(500, 429, 202), 3}, "breaks off": {broken, 2}, "answers twice": {twice, 1}, "redirects": {away, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, r := scenario.New(t).Unseal(), scenario.Receive(t, tt.answer)
			s.AddWebhook("ops", r.URL, "*")
			first := s.LeadWebhooks()
			first.RaiseEvents("rotation.failed")
			first.During(func() { hasDeliveries(r, t, 1) })
			s.LeadWebhooks().During(func() { quiet(s) })
			got := r.All()
			// The first leader may have ended between the answer and its record.
			if n := len(got); n != tt.requests && n != tt.requests+1 {
				t.Errorf("%d requests have arrived, not %d", n, tt.requests)
			}
			for _, q := range got {
				if deliveryID(q) != deliveryID(got[0]) || q.Body != got[0].Body {
					t.Errorf("a repetition has the id %s and says %s", deliveryID(q), q.Body)
				}
			}
			next := s.LeadWebhooks()
			next.During(func() {
				next.RaiseEvents("rotation.overdue")
				hasDeliveries(r, t, len(got)+1)
				quiet(s)
			})
			if now := r.All(); slices.Contains(ids(now[len(got):]), deliveryID(got[0])) {
				t.Error("an event arrives again whose delivery is recorded")
			}
		})
	}
}

func TestSlowWebhookHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	open := make(chan struct{})
	release := sync.OnceFunc(func() { close(open) })
	slow, fast := scenario.Receive(t, func(http.ResponseWriter, *http.Request, int) { <-open }), scenario.Receive(t, nil)
	t.Cleanup(release) // before the server is closed
	s.AddWebhook("slow", slow.URL, "*")
	s.AddWebhook("fast", fast.URL, "*")
	l := s.LeadWebhooks()
	l.RaiseEvents("rotation.failed", "rotation.overdue")
	l.During(func() {
		hasDeliveries(slow, t, 1)
		hasDeliveries(fast, t, 2)
		l.RaiseEvents("rotation.failed")
		hasDeliveries(fast, t, 3)
		if n := len(slow.All()); n != 1 {
			t.Errorf("%d requests are under way to one webhook", n)
		}
		release()
		quiet(s)
	})
	if got := ids(slow.All()); !slices.Equal(got, ids(fast.All())) {
		t.Errorf("the slow webhook has %v", got)
	}
}

func TestWebhookIsCalledByName(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	hang := make(chan struct{})
	steps := scenario.Receive(t, func(w http.ResponseWriter, r *http.Request, _ int) {
		switch r.URL.Path {
		case "/large":
			_, _ = w.Write(make([]byte, 64<<10+1))
		case "/hangs":
			<-hang
		case "/fails":
			w.WriteHeader(http.StatusInternalServerError)
		default:
			_, _ = io.WriteString(w, `{"done":true}`)
		}
	})
	t.Cleanup(func() { close(hang) })
	l := s.LeadWebhooks()
	call := func(ctx context.Context, name string) (string, error) {
		v, err := s.Services.Host.View()
		if err != nil {
			t.Fatal(err)
		}
		answer, err := l.Call(ctx, v, name, "step-1", []byte(`{"step":"set"}`))
		return string(answer), err
	}
	for path, want := range map[string]string{"": "", "/fails": "status 500", "/large": "is unreachable or closed the connection", "/hangs": "in time"} {
		s.AddWebhook("rotator", steps.URL+path)
		ctx, cancel := context.WithCancel(t.Context())
		if path == "/hangs" {
			ctx, cancel = context.WithTimeout(t.Context(), 100*time.Millisecond)
		}
		answer, err := call(ctx, "rotator")
		cancel()
		if want == "" && (err != nil || answer != `{"done":true}`) || want != "" && (!fault.Is(err, fault.Unknown) || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q answers %q, %v; want %q", path, answer, err, want)
		}
	}
	for _, r := range steps.All() {
		if deliveryID(r) != "step-1" || r.Body != `{"step":"set"}` {
			t.Errorf("a call has the id %s and says %s", deliveryID(r), r.Body)
		}
	}
	if v, err := s.Services.Host.View(); err == nil {
		if _, err := l.Call(t.Context(), v, "rotator", "a.1", nil); !fault.Is(err, fault.Internal) {
			t.Errorf("an id that could end elsewhere is signed: %v", err)
		}
	}
	if _, err := call(t.Context(), "nobody"); !fault.Is(err, fault.NotFound) {
		t.Errorf("a webhook that does not exist: %v", err)
	}
}

// alarming keeps the alarm of webhooks.
type alarming struct {
	*scenario.Node
	text atomic.Value
}

func (a *alarming) Alarm(key, text string) {
	if key == "webhooks" {
		a.text.Store(text)
	}
}

func (a *alarming) rings(want bool) error {
	if text, _ := a.text.Load().(string); (text != "") != want {
		return fmt.Errorf("the alarm is %q", text)
	}
	return nil
}

// What a webhook does not take must not fill the state, and operators have to know what it has
// missed.
func TestLostEventsAreOnRecord(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	n := &alarming{Node: s.Node}
	s.Core.Join(n)
	var up atomic.Bool
	r := scenario.Receive(t, func(w http.ResponseWriter, _ *http.Request, _ int) {
		if !up.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	s.AddWebhook("ops", r.URL, "*")
	s.LeadWebhooks().RaiseEvents(slices.Repeat([]string{"secret.expires"}, 1003)...)
	s.Advance(3*24*time.Hour - time.Second)
	s.LeadWebhooks().RaiseEvents("rotation.failed")
	s.Advance(time.Second)
	stop := s.RunJobs()
	defer stop()
	testwait.Eventually(t, func() error { // after a few attempts
		if a := s.Op(engine.Read, "sys/webhooks/ops", ""); numberField(a, "waiting") != 1 || numberField(a, "dropped") != 3 || numberField(a, "given_up") != 1000 || !strings.Contains(a.Text("failure"), "503") {
			return fmt.Errorf("the webhook is %v", a)
		}
		return n.rings(true)
	})
	if _, err := s.As("", engine.Write, "sys/webhooks/ops/test", ""); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "status 503") {
		t.Errorf("the test of a webhook that is down: %v", err)
	}
	up.Store(true)
	if a := s.Op(engine.Write, "sys/webhooks/ops/test", ""); numberField(a, "status") != 200 {
		t.Errorf("the test of a webhook that is back: %v", a)
	}
	quiet(s)
	testwait.Eventually(t, func() error { return n.rings(false) })
	// A retry may deliver the waiting event before or after the test event.
	events := slices.DeleteFunc(r.All(), func(e scenario.Delivery) bool { return strings.Contains(e.Body, "webhook.test") })
	if last := events[len(events)-1].Body; !strings.Contains(last, "rotation.failed") {
		t.Errorf("the last event says %s", last)
	}
	if text := s.AuditText(); strings.Count(text, `"dropped"`) != 1 || strings.Count(text, `"given_up"`) == 0 {
		t.Error("the audit log does not say what was lost")
	}
}

func numberField(a scenario.Output, key string) int { n, _ := a[key].(float64); return int(n) }

func TestKeysOfWebhooks(t *testing.T) {
	t.Parallel()
	s, r := scenario.New(t).Unseal(), scenario.Receive(t, nil)
	first := s.AddWebhook("ops", r.URL)
	if again := s.AddWebhook("ops", r.URL); again != "" || !strings.HasPrefix(first, "whsec_") {
		t.Errorf("the key is %q at first, and %q after a change", first, again)
	}
	second := s.Op(engine.Write, "sys/webhooks/ops/rotate-key", "").Text("signing_key")
	if a := s.Op(engine.Read, "sys/webhooks/ops", ""); strings.Contains(fmt.Sprint(a), "whsec_") || second == first {
		t.Errorf("after a change of the key the webhook is %v", a)
	}
	signs := func(key string) bool {
		s.Op(engine.Write, "sys/webhooks/ops/test", "")
		got := r.All()[len(r.All())-1]
		secret, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(key, "whsec_"))
		if err != nil {
			t.Fatal(err)
		}
		mac := hmac.New(sha256.New, secret)
		_, _ = fmt.Fprintf(mac, "%s.%s.%s", deliveryID(got), got.Header.Get("webhook-timestamp"), got.Body)
		return slices.Contains(strings.Fields(got.Header.Get("webhook-signature")), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	s.Advance(24*time.Hour - time.Second)
	if !signs(first) || !signs(second) {
		t.Error("within a day both keys have to sign")
	}
	s.Advance(time.Second)
	if signs(first) || !signs(second) {
		t.Error("after a day only the new key signs")
	}
	if text := s.AuditText(); strings.Contains(text, first) || strings.Contains(text, second) {
		t.Error("the audit log has a key")
	}
	s.Op(engine.Delete, "sys/webhooks/ops", "")
	if third := s.AddWebhook("ops", r.URL); third == "" || third == second {
		t.Error("a new webhook has the key of a former one")
	}
}

// An event for a webhook that was deleted must not go to another one that gets its name.
func TestEventsEndWithTheirWebhook(t *testing.T) {
	t.Parallel()
	s, r := scenario.New(t).Unseal(), scenario.Receive(t, nil)
	s.AddWebhook("ops", r.URL, "*")
	s.LeadWebhooks().RaiseEvents("secret.expires")
	s.Op(engine.Delete, "sys/webhooks/ops", "")
	s.AddWebhook("ops", r.URL, "*")
	s.LeadWebhooks().RaiseEvents("rotation.failed")
	stop := s.RunJobs()
	defer stop()
	quiet(s)
	if got := r.All(); len(got) != 1 || !strings.Contains(got[0].Body, "rotation.failed") {
		t.Errorf("the new webhook gets %v", got)
	}
}

// The records of a sealed namespace cannot be read, and its events wait for its holders.
func TestWebhookOfASealedNamespaceWaits(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team, r := s.NewNamespace("team"), scenario.Receive(t, nil)
	if _, err := team.As("", engine.Write, "sys/webhooks/ops", fmt.Sprintf(`{"url": %q, "allow_loopback": true}`, r.URL)); !fault.Is(err, fault.Denied) {
		t.Fatalf("a tenant has the nodes call themselves: %v", err)
	}
	team.Op(engine.Write, "sys/webhooks/ops", `{"url": "https://localhost/", "events": "*"}`)
	callsItself(team, r.URL)
	l := team.LeadWebhooks()
	l.RaiseEvents("secret.expires")
	shares := s.NamespaceShares("team")
	s.SealNamespace("team")
	l.During(func() {
		other := scenario.Receive(t, nil)
		s.AddWebhook("other", other.URL, "*")
		s.LeadWebhooks().RaiseEvents("secret.expires")
		hasDeliveries(other, t, 1) // a look at all events
		if n := len(r.All()); n != 0 {
			t.Errorf("%d events of a sealed namespace have arrived", n)
		}
		_, first := s.UnsealNamespace("team", shares[0])
		_, second := s.UnsealNamespace("team", shares[1])
		if err := errors.Join(first, second); err != nil {
			t.Fatal(err)
		}
		if got := hasDeliveries(r, t, 1)[0].Body; !strings.Contains(got, `"namespace":"team"`) {
			t.Errorf("the event of a tenant says %s", got)
		}
	})
}

// callsItself points the webhook ops of a tenant to a server of the test, which no tenant may do.
func callsItself(s *scenario.Stage, url string) {
	s.Helper()
	root, err := s.Services.Host.View()
	if err != nil {
		s.Fatal(err)
	}
	at, err := state.Within(root, s.Namespace)
	if err != nil {
		s.Fatal(err)
	}
	tx := at.View().Begin(true)
	r, err := state.Read(tx, "core/webhooks/ops", new(peerv1.WebhookRecord))
	if err != nil {
		s.Fatal(err)
	}
	r.Webhook.Url, r.Webhook.AllowLoopback = url, true
	if err := state.Write(tx, "core/webhooks/ops", r, 0); err != nil {
		s.Fatal(err)
	}
	if verdict, err := s.Node.Propose(s.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		s.Fatalf("the webhook is not changed: %v", err)
	}
}
