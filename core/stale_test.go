package core_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// lagging is a node whose own state has stood still. It is cut off, or can still ask the leader.
type lagging struct {
	*scenario.Node
	old   *fsm.State
	since time.Time
	cut   bool
	asked int
}

func (n *lagging) StaleView() (*fsm.State, time.Time, time.Duration, error) {
	return n.old, n.Now(), n.Clock.Sub(n.since), nil
}

func (n *lagging) View(ctx context.Context) (*fsm.State, time.Time, error) {
	if n.asked++; n.cut {
		return nil, time.Time{}, fault.New(fault.Unavailable, "no leader")
	}
	return n.Node.View(ctx)
}

func lag(s *scenario.Stage) *lagging {
	n := &lagging{Node: s.Node, old: s.Node.FSM.State(), since: s.Node.Clock}
	s.Core.Join(n)
	return n
}

// staleToken has the right for 5 s on secret/a, for 10 minutes on secret/long and the bank, and not
// on secret/never.
func staleToken(s *scenario.Stage, fields string) string {
	s.Helper()
	s.Must(engine.Write, "sys/policies/acl/near", &conclavev1.WritePolicyRequest{Policy: `
		path "secret/data/*"     { capabilities = ["read", "stale"] }
		path "secret/data/never" { capabilities = ["read"] }
		path "secret/data/long"  { capabilities = ["read", "update", "stale"]  max_stale = "10m" }
		path "secret/metadata/"  { capabilities = ["list", "stale"] }
		path "bank/*"            { capabilities = ["read", "stale"]  max_stale = "10m" }`})
	out := s.Must(engine.Write, "auth/token/create", &conclavev1.CallRequest{Input: []byte(`{"policies": ["near"]` + fields + `}`)})
	return out.(*conclavev1.LoginResponse).GetToken()
}

func staleRequest(s *scenario.Stage, token string, maxAge time.Duration, paths ...string) *core.Request {
	r := s.Request(engine.Read, "", nil)
	r.Token, r.Certificate, r.MaxStale, r.Ops = token, nil, maxAge, nil
	for _, path := range paths {
		r.Ops = append(r.Ops, core.Op{Verb: engine.Read, Path: path, Input: new(conclavev1.CallRequest)})
	}
	return r
}

func TestStaleReadsKeepTheirBounds(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, name := range []string{"a", "long", "never"} {
		s.Must(engine.Write, "secret/data/"+name, scenario.Put(name, "old"))
	}
	token, brief := staleToken(s, ""), staleToken(s, `, "ttl": "1m"`)
	n := lag(s)
	n.cut = true
	const noRight = "no stale read: it requires a read-only request and a valid identity" // the same words, or they would tell of tokens and rules
	for _, c := range []struct {
		token       string
		age, maxAge time.Duration
		secrets     string
		refusal     string
	}{
		{token, 4 * time.Second, time.Hour, "a", ""},
		{token, 4 * time.Second, time.Hour, "a long missing", ""},
		{token, 4 * time.Second, 0, "a", "no leader"},
		{token, 4 * time.Second, 3 * time.Second, "a", "up to 4.001s old, and the caller accepts 3s"},
		{token, 6 * time.Second, time.Hour, "a", "the policies allow 5s"},
		{token, 6 * time.Second, time.Hour, "long a", "the policies allow 5s"},
		{token, 9 * time.Minute, time.Hour, "long", ""},
		{token, 11 * time.Minute, time.Hour, "long", "the policies allow 10m"},
		{token, time.Second, time.Hour, "never", noRight},
		{token, time.Second, time.Hour, "a never", noRight},
		{"no-token", time.Second, time.Hour, "a", noRight},
		{brief, 58 * time.Second, time.Hour, "long", ""},
		{brief, 61 * time.Second, time.Hour, "long", noRight},
		{s.Init.RootToken, 4 * time.Second, time.Hour, "never", ""},
		{s.Init.RootToken, 6 * time.Second, time.Hour, "long", "the policies allow 5s"},
	} {
		s.Node.Clock, n.asked = n.since.Add(c.age), 0
		r := staleRequest(s, c.token, c.maxAge, strings.Fields("secret/data/"+strings.ReplaceAll(c.secrets, " ", " secret/data/"))...)
		_, _, err := s.Core.Do(t.Context(), r)
		switch {
		case c.refusal == "" && (err != nil || r.Age != c.age+time.Millisecond || n.asked > 0):
			t.Errorf("%s at %v: age %v, the leader was asked %d times: %v", c.secrets, c.age, r.Age, n.asked, err)
		case c.refusal != "" && (!fault.Is(err, fault.Unavailable) || !strings.Contains(err.Error(), c.refusal) || r.Age != 0):
			t.Errorf("%s at %v: age %v and %v, not %q", c.secrets, c.age, r.Age, err, c.refusal)
		}
	}
	if !strings.Contains(s.AuditText(), `"stale_age_seconds":"540.001"`) {
		t.Error("the age is not on record")
	}
	if !strings.Contains(s.AuditText(), `"reason":"no policy grants the capability`) {
		t.Error("the denial of a stale read is not on record")
	}
	if !strings.Contains(s.AuditText(), `"reason":"the state of this node is up to`) {
		t.Error("a refusal that is no denial has no reason on record")
	}
}

func TestStaleListsAndAbsence(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	token := staleToken(s, "")
	lag(s).cut = true
	r := staleRequest(s, token, time.Second, "secret/data/missing")
	if _, err := s.Do(r); !fault.Is(err, fault.NotFound) || r.Age == 0 {
		t.Errorf("age %v: %v", r.Age, err)
	}
	r = staleRequest(s, token, time.Second, "secret/metadata")
	r.Ops[0].Verb = engine.List
	if _, err := s.Do(r); err != nil || r.Age == 0 {
		t.Errorf("age %v: %v", r.Age, err)
	}
}

// An old state may lack a token or a secret's new version. What it cannot answer, the new one does.
func TestStaleReadFallsBack(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/a", scenario.Put("a", "old"))
	token := staleToken(s, "")
	lag(s)
	s.Must(engine.Write, "secret/data/a", scenario.Put("a", "new"))
	expect := func(token, want string) {
		t.Helper()
		r := staleRequest(s, token, time.Hour, "secret/data/a")
		out, err := s.Do(r)
		got, _ := out.(*conclavev1.GetResponse)
		if err != nil || string(got.GetValue().GetBinary()) != want || (r.Age > 0) != (want == "old") {
			t.Errorf("not the %s value, at an age of %v: %v", want, r.Age, err)
		}
	}
	expect(token, "old")
	expect(staleToken(s, ""), "new")
	s.Advance(6 * time.Second)
	expect(token, "new")
}

func TestWhatChangesTheStateIsNeverStale(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithBank(t)
	s.Must(engine.Write, "secret/data/long", scenario.Put("long", "old"))
	token, once := staleToken(s, ""), staleToken(s, `, "num_uses": 1`)
	wrapped, write := staleRequest(s, token, time.Hour, "secret/data/long"), staleRequest(s, token, time.Hour, "secret/data/long")
	wrapped.WrapTTL, write.Ops[0].Verb, write.Ops[0].Input = time.Minute, engine.Write, scenario.Put("long", "new")
	lag(s)
	for name, r := range map[string]*core.Request{
		"limited uses": staleRequest(s, once, time.Hour, "secret/data/long"),
		"credentials":  staleRequest(s, token, time.Hour, "bank/creds/app"),
		"wrapping":     wrapped,
		"write":        write,
	} {
		before := s.Node.FSM.State().Index()
		if _, err := s.Do(r); err != nil || r.Age != 0 || s.Node.FSM.State().Index() == before {
			t.Errorf("%s: age %v, or nothing was committed: %v", name, r.Age, err)
		}
	}
	if _, err := s.Do(staleRequest(s, once, time.Hour, "secret/data/long")); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a second use of a token that the old state still has: %v", err)
	}
}

// A watch passed the caller's bound on to the reads of its values, whose events show no age.
func TestWatchIsNeverStale(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/a", scenario.Put("a", "old"))
	r := staleRequest(s, staleToken(s, ""), time.Hour, "secret/data/a")
	r.Ops[0].Input = &conclavev1.WatchRequest{Path: "a", Values: true}
	old := lag(s).old
	s.Must(engine.Write, "secret/data/a", scenario.Put("a", "new"))
	seen := errors.New("seen")
	err := s.Core.Watch(t.Context(), &core.Watch{
		Request: r, After: &engine.Revision{Epoch: old.Epoch(), Index: old.Index()},
		Read: func(path string) core.Op {
			return core.Op{Verb: engine.Read, Path: "secret/data/" + path, Input: &conclavev1.GetRequest{Path: path}}
		},
	}, func(c *core.Change) error {
		if c.Output == nil {
			return nil
		}
		if got := string(c.Output.(*conclavev1.GetResponse).GetValue().GetBinary()); got != "new" {
			t.Errorf("the event has the %s value", got)
		}
		return seen
	})
	if !errors.Is(err, seen) {
		t.Error(err)
	}
}

func TestWhyTellsOfStaleReads(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	token := staleToken(s, "")
	for path, want := range map[string]string{"long": "line 4) allows stale reads that are up to 10m old", "a": "up to 5s old", "never": "allows read, not stale"} {
		out, err := s.As(token, engine.Read, "sys/policies/why-self", `{"capability": "stale", "path": "secret/data/`+path+`"}`)
		if text, _ := out["explanation"].(string); err != nil || !strings.Contains(text, want) {
			t.Errorf("%s: %q, %v", path, text, err)
		}
	}
}

// The right to an archive was judged on the old state, and the archive made of the newest.
func TestArchiveIsNeverAllowedByAnOldState(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "sys/policies/acl/saver", &conclavev1.WritePolicyRequest{Policy: `path "sys/snapshot/save" { capabilities = ["read", "sudo", "stale"] }`})
	token := s.Must(engine.Write, "auth/token/create", &conclavev1.CallRequest{Input: []byte(`{"policies": ["saver"]}`)}).(*conclavev1.LoginResponse).GetToken()
	save := func() error {
		r := staleRequest(s, token, time.Hour, snapshot.SavePath)
		r.Ops[0].Input = new(conclavev1.Nothing)
		return s.Core.SaveSnapshot(t.Context(), r, io.Discard)
	}
	if err := save(); err != nil {
		t.Fatal(err)
	}
	lag(s)
	s.Op(engine.Delete, "sys/policies/acl/saver", "")
	if err := save(); !fault.Is(err, fault.Denied) {
		t.Errorf("after the right has ended: %v", err)
	}
}
