package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// readers returns who has read a secret, as KIND NAME VERSION, the last one first.
func (s *stage) readers(path string) (all []string) {
	s.Helper()
	s.core.HandOverReaders(s.Context())
	for _, r := range s.must(engine.Read, "sys/readers/"+path, new(conclavev1.ReadersRequest)).(*conclavev1.Readers).Readers {
		all = append(all, fmt.Sprint(r.Kind, " ", r.Name, " ", r.Version, map[bool]string{true: " confirms"}[r.Confirms], map[bool]string{true: " wrapped"}[r.Wrapped]))
	}
	return all
}

func (s *stage) readBy(want ...string) {
	s.Helper()
	if got := s.readers("secret/data/app/db"); !slices.Equal(got, want) {
		s.Errorf("the readers are\n  %s\nand not\n  %s", strings.Join(got, "\n  "), strings.Join(want, "\n  "))
	}
}

// later lets time pass.
func (s *stage) later(d time.Duration) {
	s.node.mu.Lock()
	defer s.node.mu.Unlock()
	s.node.clock = s.node.clock.Add(d)
}

func TestReaders(t *testing.T) {
	t.Parallel()
	w := newWorkload(t, userpass.WeakEngine())
	s := w.stage
	s.op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	s.op(engine.Write, "auth/userpass/users/ann", `{"password": "correct horse battery", "token_policies": "app"}`)
	ann := s.must(engine.Write, "auth/userpass/login/ann", &conclavev1.UserpassLoginRequest{Password: "correct horse battery"}).(*conclavev1.LoginResponse)
	service := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"})
	read := func(by *stage) {
		t.Helper()
		s.later(time.Second)
		if _, err := by.get("app/db"); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	s.readBy()
	read(s)
	read(s.by(service.Token))
	read(s.by(ann.Token))
	for range 2 { // of an identity that two instances share
		s.later(time.Second)
		r := w.callers()["jwt"](engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
		r.Remote = fmt.Sprintf("10.0.0.%d:1", s.node.clock.Unix()%250+1)
		if _, err := s.do(r); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	others := []string{"instance app 1", "instance app 1", "person ann 1", "token billing 1", "person first-operator 1"}
	s.readBy(others...)

	before := s.node.Index()
	read(s.by(service.Token))
	s.readBy(others...)
	if s.node.Index() != before {
		t.Error("who reads the same version again costs a write at once")
	}
	s.must(engine.Write, "secret/data/app/db", put("app/db", "new"))
	read(s.by(service.Token))
	s.readBy(append([]string{"token billing 2"}, slices.DeleteFunc(slices.Clone(others), func(r string) bool { return r == "token billing 1" })...)...)
	s.later(91 * 24 * time.Hour) // programs may still be running
	s.readBy("token billing 2", "instance app 1", "instance app 1")
	for range 10 {
		s.must(engine.Write, "secret/data/app/db", put("app/db", "newer"))
	}
	s.readBy()
}

// A batch, a watch and a token for one use read by other ways through core.
func TestReadersOfEachKindOfRead(t *testing.T) {
	t.Parallel()
	s := newWorkload(t).stage
	batch := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "batch"}).Token)
	r := batch.request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
	r.Ops = append(r.Ops, core.Op{Verb: engine.Read, Path: "secret/data/app/missing", Input: &conclavev1.GetRequest{Path: "app/missing"}})
	if _, err := s.do(r); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.later(time.Second)
	once := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "once", NumUses: 1}).Token)
	if _, err := once.get("app/db"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.later(time.Second)
	wrapped := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "wrapper"}).Token).request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
	wrapped.WrapTTL = time.Minute
	if _, err := s.do(wrapped); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.readBy("token wrapper 0 wrapped", "token once 1", "token batch 1")
	if _, err := s.do(s.request(engine.Read, "sys/readers/secret/data/app/missing", new(conclavev1.ReadersRequest))); !fault.Is(err, fault.NotFound) {
		t.Errorf("the readers of a secret that is not there: %v", err)
	}

	s.must(engine.Write, "sys/mounts/old", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "old", Type: "kv-v1"}})
	s.must(engine.Write, "old/app", &conclavev1.Json{Object: []byte(`{"a": 1}`)})
	s.must(engine.Read, "old/app", new(conclavev1.Kv1ReadRequest))
	if got := s.readers("old/app"); !slices.Equal(got, []string{"person first-operator 0"}) {
		t.Errorf("an object without versions has the readers %q", got)
	}
	before := s.node.Index()
	s.must(engine.Read, "old/app", new(conclavev1.Kv1ReadRequest))
	s.readers("old/app")
	if s.node.Index() != before {
		t.Error("who reads the same object again costs a write")
	}
	s.must(engine.Write, "old/app", &conclavev1.Json{Object: []byte(`{"a": 2}`)})
	before = s.node.Index()
	s.must(engine.Read, "old/app", new(conclavev1.Kv1ReadRequest))
	s.readers("old/app")
	if s.node.Index() == before {
		t.Error("nobody learns who has the new value of an object without versions")
	}
}

func TestWhoConfirmsCountsByThatAlone(t *testing.T) {
	t.Parallel()
	s := newWorkload(t).stage
	app := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"}).Token)
	confirm := func(by *stage, path string, version uint32) error {
		_, err := by.do(by.request(engine.Write, "sys/readers/"+path, &conclavev1.ConfirmVersionRequest{Version: version}))
		return err
	}
	read := func() {
		if _, err := app.get("app/db"); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	read()
	s.readBy("token billing 1")
	if err := confirm(app, "secret/data/app/db", 1); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.must(engine.Write, "secret/data/app/db", put("app/db", "new"))
	read() // it has the new value, and goes on with the old one
	s.readBy("token billing 1 confirms")
	if err := confirm(app, "secret/data/app/db", 2); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.readBy("token billing 2 confirms")

	s.must(engine.Write, "secret/data/other", put("other", "v"))
	for _, tt := range []struct {
		by      *stage
		path    string
		version uint32
		want    fault.Kind
	}{
		{app, "secret/data/app/db", 3, fault.Invalid},
		{app, "secret/data/app/db", 0, fault.Invalid},
		{app, "secret/data/other", 1, fault.Denied},
		{app, "secret/data/nothing", 1, fault.Denied},
		{app, "secret/data/app/nothing", 1, fault.NotFound},
		{app, "secret/metadata/app/db", 1, fault.Denied},
		{s, "secret/metadata/app/db", 1, fault.NotFound},
		{s, "nowhere", 1, fault.NotFound},
		{s.by(""), "secret/data/app/db", 1, fault.Unauthenticated},
	} {
		if err := confirm(tt.by, tt.path, tt.version); !fault.Is(err, tt.want) {
			t.Errorf("confirming version %d of %s: %v, want %v", tt.version, tt.path, err, tt.want)
		}
	}
}

// Who may read the metadata of a secret may see its readers, and nobody else.
func TestReadersAreAsSecretAsMetadata(t *testing.T) {
	t.Parallel()
	s := newWorkload(t).stage
	s.policy("about", `path "secret/metadata/app/*" { capabilities = ["read"] }`)
	s.policy("pinned", `environment = "dev"
path "secret/metadata/*" { capabilities = ["read"] }`)
	ask := func(policy, path string) error {
		by := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{policy}}).Token)
		_, err := by.do(by.request(engine.Read, "sys/readers/"+path, new(conclavev1.ReadersRequest)))
		return err
	}
	dev := put("dev", "v")
	dev.Metadata = &conclavev1.Metadata{Environment: new(string)}
	*dev.Metadata.Environment = "dev"
	s.must(engine.Write, "secret/data/dev", dev)
	for _, tt := range []struct {
		policy, path string
		allowed      bool
	}{
		{"about", "secret/data/app/db", true},
		{"about", "secret/data/dev", false},
		{"app", "secret/data/app/db", false},
		{"pinned", "secret/data/dev", true},
		{"pinned", "secret/data/app/db", false},
	} {
		if err := ask(tt.policy, tt.path); tt.allowed && err != nil || !tt.allowed && !fault.Is(err, fault.Denied) {
			t.Errorf("the readers of %s by the policy %s: %v", tt.path, tt.policy, err)
		}
	}
}

func TestReadersGoWithTheirSecret(t *testing.T) {
	t.Parallel()
	s := newWorkload(t).stage
	if _, err := s.get("app/db"); err != nil {
		t.Fatal(err)
	}
	s.readBy("person first-operator 1")
	s.must(engine.Delete, "secret/metadata/app/db", new(conclavev1.PurgeRequest))
	if err := s.core.Sweep(t.Context(), "readers"); err != nil {
		t.Fatal(err)
	}
	s.later(time.Second)
	s.must(engine.Write, "secret/data/app/db", put("app/db", "another"))
	s.readBy()
	if _, err := s.get("app/db"); err != nil { // it begins with version 1 again
		t.Fatal(err)
	}
	s.readBy("person first-operator 1")
}

// What a node had seen, and not yet handed over, was gone when it was sealed or had crashed.
func TestReadersAreRecalledFromTheAuditLog(t *testing.T) {
	t.Parallel()
	w := newWorkload(t)
	s := w.stage
	service := s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"}).Token)
	s.core.HandOverReaders(t.Context())
	read := func(r *core.Request) {
		t.Helper()
		if _, err := s.do(r); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	get := func(version uint32) *conclavev1.GetRequest {
		return &conclavev1.GetRequest{Path: "app/db", Version: version}
	}
	read(s.request(engine.Read, "secret/data/app/db", get(0))) // version 1, and that is not the newest for long
	s.must(engine.Write, "secret/data/app/db", put("app/db", "new"))
	read(service.request(engine.Read, "secret/data/app/db", get(0)))
	read(w.callers()["jwt"](engine.Read, "secret/data/app/db", get(1)))
	wrapped := w.callers()["cert"](engine.Read, "secret/data/app/db", get(0))
	wrapped.WrapTTL = time.Minute
	read(wrapped)
	s.core.ForgetReaders()
	got := s.readers("secret/data/app/db")
	slices.Sort(got)
	if want := []string{"instance app 1", "instance spiffe://a.example/app 0 wrapped", "person first-operator 0", "token billing 2"}; !slices.Equal(got, want) {
		t.Errorf("the node recalls %q, not %q", got, want)
	}
}

// The audit log has the machine's time. What a node recalled from it replaced what the node had
// seen itself, and could lie in the cluster's future. Both changed the order of the readers.
func TestReadersHaveTheTimeOfTheCluster(t *testing.T) {
	t.Parallel()
	for name, between := range map[string]func(*stage){
		"seen and recalled": func(s *stage) { s.later(time.Second) },
		"only recalled":     func(s *stage) { s.core.ForgetReaders() },
	} {
		t.Run(name, func(t *testing.T) {
			s := newWorkload(t).stage
			if _, err := s.get("app/db"); err != nil {
				t.Fatal(fault.Detail(err))
			}
			want := s.node.Now().Unix()
			between(s)
			s.core.HandOverReaders(t.Context())
			got := s.must(engine.Read, "sys/readers/secret/data/app/db", new(conclavev1.ReadersRequest)).(*conclavev1.Readers).Readers
			if len(got) != 1 || got[0].Last.Seconds != want {
				t.Errorf("the readers are %v, want one who last read at %d", got, want)
			}
		})
	}
}
