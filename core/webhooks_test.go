package core_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// receiver is somebody's service. It takes what it gets unless a test says otherwise.
type receiver struct {
	*httptest.Server
	mu sync.Mutex
	// answer is called with the number of the request, from 1 on.
	answer func(w http.ResponseWriter, r *http.Request, n int)
	got    []received
}

type received struct {
	header http.Header
	body   string
}

func (r received) id() string { return r.header.Get("webhook-id") }

func receive(t *testing.T, answer func(w http.ResponseWriter, r *http.Request, n int)) *receiver {
	r := &receiver{answer: answer}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		body, _ := io.ReadAll(q.Body)
		r.mu.Lock()
		r.got = append(r.got, received{q.Header, string(body)})
		n := len(r.got)
		r.mu.Unlock()
		if answer != nil {
			answer(w, q, n)
		}
	}))
	t.Cleanup(r.Close)
	return r
}

func (r *receiver) all() []received {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.got)
}

// has waits for a number of requests.
func (r *receiver) has(t *testing.T, n int) []received {
	t.Helper()
	testwait.Eventually(t, func() error {
		if got := len(r.all()); got < n {
			return fmt.Errorf("%d requests have arrived, not %d", got, n)
		}
		return nil
	})
	return r.all()
}

func status(codes ...int) func(http.ResponseWriter, *http.Request, int) {
	return func(w http.ResponseWriter, _ *http.Request, n int) { w.WriteHeader(codes[min(n, len(codes))-1]) }
}

// leader is one that delivers events, with a memory of its own.
type leader struct {
	*stage
	*webhook.Store
}

func (s *stage) lead() *leader { return &leader{s, webhook.New(unlogged{s.core.Host()})} }

// unlogged lets a test raise events that the catalog does not describe.
type unlogged struct{ domain.Host }

func (unlogged) Logger() *slog.Logger { return slog.New(slog.DiscardHandler) }

// during runs the job of the leader while a test does something.
func (l *leader) during(do func()) {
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

// raise has events happen in the namespace of the stage.
func (l *leader) raise(events ...string) {
	l.Helper()
	root, err := l.core.Host().View()
	if err != nil {
		l.Fatal(err)
	}
	at, err := state.Within(root, l.Namespace)
	if err != nil {
		l.Fatal(err)
	}
	tx := at.View().Begin(true)
	for _, e := range events {
		if err := l.Raise(tx, l.node.Now(), e, map[string]any{"path": "secret/data/app"}); err != nil {
			l.Fatal(fault.Detail(err))
		}
	}
	if verdict, err := l.node.Propose(l.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		l.Fatalf("the events are not committed: %v", err)
	}
}

// hook creates a webhook, and returns its key.
func (s *stage) hook(name, url string, events ...string) (key string) {
	s.Helper()
	input, _ := json.Marshal(map[string]any{"url": url, "events": events, "allow_loopback": true})
	return s.op(engine.Write, "sys/webhooks/"+name, string(input)).text("signing_key")
}

// quiet waits until no event waits any more.
func (s *stage) quiet() {
	s.Helper()
	testwait.Eventually(s, func() error { return s.hasBelow("core/webhook-events/", 0) })
}

func ids(all []received) (ids []string) {
	for _, r := range all {
		ids = append(ids, r.id())
	}
	return ids
}

func TestEventsReachTheWebhooksThatWantThem(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	all, some, none := receive(t, nil), receive(t, nil), receive(t, nil)
	s.hook("all", all.URL, "*")
	s.hook("some", some.URL, "secret.expires", "rotation.*")
	s.hook("none", none.URL)
	l := s.lead()
	l.raise("rotation.overdue", "secret.expires", "secret.expired", "rotation.failed")
	l.during(func() {
		all.has(t, 4)
		some.has(t, 3)
		s.quiet()
	})
	var types []string
	for _, r := range some.all() {
		var m struct {
			Type, ID, Cluster, Namespace string
			Timestamp                    time.Time
			Data                         map[string]string
		}
		if err := json.Unmarshal([]byte(r.body), &m); err != nil {
			t.Fatal(err)
		}
		if m.ID != r.id() || m.Cluster != "testcluster" || m.Namespace != "" || m.Data["path"] != "secret/data/app" || m.Timestamp.Unix() != s.node.Now().Unix() {
			t.Errorf("%s has the id %s and says %s", m.Type, r.id(), r.body)
		}
		types = append(types, m.Type)
	}
	if want := []string{"rotation.overdue", "secret.expires", "rotation.failed"}; !slices.Equal(types, want) {
		t.Errorf("the events arrive as %v, not %v", types, want)
	}
	if n := len(none.all()); n != 0 {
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
			s, r := setUp(t).unseal(), receive(t, tt.answer)
			s.hook("ops", r.URL, "*")
			first := s.lead()
			first.raise("rotation.failed")
			first.during(func() { r.has(t, 1) })
			s.lead().during(s.quiet)
			got := r.all()
			// The first leader may have ended between the answer and its record.
			if n := len(got); n != tt.requests && n != tt.requests+1 {
				t.Errorf("%d requests have arrived, not %d", n, tt.requests)
			}
			for _, q := range got {
				if q.id() != got[0].id() || q.body != got[0].body {
					t.Errorf("a repetition has the id %s and says %s", q.id(), q.body)
				}
			}
			next := s.lead()
			next.during(func() {
				next.raise("rotation.overdue")
				r.has(t, len(got)+1)
				s.quiet()
			})
			if now := r.all(); slices.Contains(ids(now[len(got):]), got[0].id()) {
				t.Error("an event arrives again whose delivery is recorded")
			}
		})
	}
}

func TestSlowWebhookHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	open := make(chan struct{})
	release := sync.OnceFunc(func() { close(open) })
	slow, fast := receive(t, func(http.ResponseWriter, *http.Request, int) { <-open }), receive(t, nil)
	t.Cleanup(release) // before the server is closed
	s.hook("slow", slow.URL, "*")
	s.hook("fast", fast.URL, "*")
	l := s.lead()
	l.raise("rotation.failed", "rotation.overdue")
	l.during(func() {
		slow.has(t, 1)
		fast.has(t, 2)
		l.raise("rotation.failed")
		fast.has(t, 3)
		if n := len(slow.all()); n != 1 {
			t.Errorf("%d requests are under way to one webhook", n)
		}
		release()
		s.quiet()
	})
	if got := ids(slow.all()); !slices.Equal(got, ids(fast.all())) {
		t.Errorf("the slow webhook has %v", got)
	}
}

func TestWebhookIsCalledByName(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	hang := make(chan struct{})
	steps := receive(t, func(w http.ResponseWriter, r *http.Request, _ int) {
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
	l := s.lead()
	call := func(ctx context.Context, name string) (string, error) {
		v, err := s.core.Host().View()
		if err != nil {
			t.Fatal(err)
		}
		answer, err := l.Call(ctx, v, name, "step-1", []byte(`{"step":"set"}`))
		return string(answer), err
	}
	for path, want := range map[string]string{"": "", "/fails": "status 500", "/large": "is unreachable or closed the connection", "/hangs": "in time"} {
		s.hook("rotator", steps.URL+path)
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
	for _, r := range steps.all() {
		if r.id() != "step-1" || r.body != `{"step":"set"}` {
			t.Errorf("a call has the id %s and says %s", r.id(), r.body)
		}
	}
	if v, err := s.core.Host().View(); err == nil {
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
	*alone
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
	s := setUp(t).unseal()
	n := &alarming{alone: s.node}
	s.core.Join(n)
	var up atomic.Bool
	r := receive(t, func(w http.ResponseWriter, _ *http.Request, _ int) {
		if !up.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	s.hook("ops", r.URL, "*")
	s.lead().raise(slices.Repeat([]string{"secret.expires"}, 1003)...)
	s.tick(3*24*time.Hour - time.Second)
	s.lead().raise("rotation.failed")
	s.tick(time.Second)
	stop := s.runJobs()
	defer stop()
	testwait.Eventually(t, func() error { // after a few attempts
		if a := s.op(engine.Read, "sys/webhooks/ops", ""); a.number("waiting") != 1 || a.number("dropped") != 3 || a.number("given_up") != 1000 || !strings.Contains(a.text("failure"), "503") {
			return fmt.Errorf("the webhook is %v", a)
		}
		return n.rings(true)
	})
	if _, err := s.as("", engine.Write, "sys/webhooks/ops/test", ""); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "status 503") {
		t.Errorf("the test of a webhook that is down: %v", err)
	}
	up.Store(true)
	if a := s.op(engine.Write, "sys/webhooks/ops/test", ""); a.number("status") != 200 {
		t.Errorf("the test of a webhook that is back: %v", a)
	}
	s.quiet()
	testwait.Eventually(t, func() error { return n.rings(false) })
	// A retry may deliver the waiting event before or after the test event.
	events := slices.DeleteFunc(r.all(), func(e received) bool { return strings.Contains(e.body, "webhook.test") })
	if last := events[len(events)-1].body; !strings.Contains(last, "rotation.failed") {
		t.Errorf("the last event says %s", last)
	}
	if text := s.recorded(); strings.Count(text, `"dropped"`) != 1 || strings.Count(text, `"given_up"`) == 0 {
		t.Error("the audit log does not say what was lost")
	}
}

func (a answer) number(key string) int { n, _ := a[key].(float64); return int(n) }

// recorded is the audit log.
func (s *stage) recorded() (text string) {
	s.Helper()
	for _, name := range filesIn(s.TB.(*testing.T), s.AuditDir) {
		if b, err := os.ReadFile(filepath.Join(s.AuditDir, name)); err == nil {
			text += string(b)
		}
	}
	return text
}

func TestKeysOfWebhooks(t *testing.T) {
	t.Parallel()
	s, r := setUp(t).unseal(), receive(t, nil)
	first := s.hook("ops", r.URL)
	if again := s.hook("ops", r.URL); again != "" || !strings.HasPrefix(first, "whsec_") {
		t.Errorf("the key is %q at first, and %q after a change", first, again)
	}
	second := s.op(engine.Write, "sys/webhooks/ops/rotate-key", "").text("signing_key")
	if a := s.op(engine.Read, "sys/webhooks/ops", ""); strings.Contains(fmt.Sprint(a), "whsec_") || second == first {
		t.Errorf("after a change of the key the webhook is %v", a)
	}
	signs := func(key string) bool {
		s.op(engine.Write, "sys/webhooks/ops/test", "")
		got := r.all()[len(r.all())-1]
		secret, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(key, "whsec_"))
		if err != nil {
			t.Fatal(err)
		}
		mac := hmac.New(sha256.New, secret)
		_, _ = fmt.Fprintf(mac, "%s.%s.%s", got.id(), got.header.Get("webhook-timestamp"), got.body)
		return slices.Contains(strings.Fields(got.header.Get("webhook-signature")), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	s.tick(24*time.Hour - time.Second)
	if !signs(first) || !signs(second) {
		t.Error("within a day both keys have to sign")
	}
	s.tick(time.Second)
	if signs(first) || !signs(second) {
		t.Error("after a day only the new key signs")
	}
	if text := s.recorded(); strings.Contains(text, first) || strings.Contains(text, second) {
		t.Error("the audit log has a key")
	}
	s.op(engine.Delete, "sys/webhooks/ops", "")
	if third := s.hook("ops", r.URL); third == "" || third == second {
		t.Error("a new webhook has the key of a former one")
	}
}

// An event for a webhook that was deleted must not go to another one that gets its name.
func TestEventsEndWithTheirWebhook(t *testing.T) {
	t.Parallel()
	s, r := setUp(t).unseal(), receive(t, nil)
	s.hook("ops", r.URL, "*")
	s.lead().raise("secret.expires")
	s.op(engine.Delete, "sys/webhooks/ops", "")
	s.hook("ops", r.URL, "*")
	s.lead().raise("rotation.failed")
	stop := s.runJobs()
	defer stop()
	s.quiet()
	if got := r.all(); len(got) != 1 || !strings.Contains(got[0].body, "rotation.failed") {
		t.Errorf("the new webhook gets %v", got)
	}
}

// The records of a sealed namespace cannot be read, and its events wait for its holders.
func TestWebhookOfASealedNamespaceWaits(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	team, r := s.tenant("team"), receive(t, nil)
	if _, err := team.as("", engine.Write, "sys/webhooks/ops", fmt.Sprintf(`{"url": %q, "allow_loopback": true}`, r.URL)); !fault.Is(err, fault.Denied) {
		t.Fatalf("a tenant has the nodes call themselves: %v", err)
	}
	team.op(engine.Write, "sys/webhooks/ops", `{"url": "https://localhost/", "events": "*"}`)
	team.callsItself(r.URL)
	l := team.lead()
	l.raise("secret.expires")
	shares := s.shares("team")
	s.seal("team")
	l.during(func() {
		other := receive(t, nil)
		s.hook("other", other.URL, "*")
		s.lead().raise("secret.expires")
		other.has(t, 1) // a look at all events
		if n := len(r.all()); n != 0 {
			t.Errorf("%d events of a sealed namespace have arrived", n)
		}
		_, first := s.share("team", shares[0])
		_, second := s.share("team", shares[1])
		if err := errors.Join(first, second); err != nil {
			t.Fatal(err)
		}
		if got := r.has(t, 1)[0].body; !strings.Contains(got, `"namespace":"team"`) {
			t.Errorf("the event of a tenant says %s", got)
		}
	})
}

// callsItself points the webhook ops of a tenant to a server of the test, which no tenant may do.
func (s *stage) callsItself(url string) {
	s.Helper()
	root, err := s.core.Host().View()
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
	if verdict, err := s.node.Propose(s.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		s.Fatalf("the webhook is not changed: %v", err)
	}
}
