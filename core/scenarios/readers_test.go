package scenarios_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestReaders(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t, userpass.WeakEngine())
	s := w.Stage
	s.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	s.Op(engine.Write, "auth/userpass/users/ann", `{"password": "correct horse battery", "token_policies": "app"}`)
	ann := s.Must(engine.Write, "auth/userpass/login/ann", &conclavev1.UserpassLoginRequest{Password: "correct horse battery"}).(*conclavev1.LoginResponse)
	service := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"})
	read := func(by *scenario.Stage) {
		t.Helper()
		s.Advance(time.Second)
		if _, err := by.Get("app/db"); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	s.ExpectReaders()
	read(s)
	read(s.By(service.Token))
	read(s.By(ann.Token))
	for range 2 { // of an identity that two instances share
		s.Advance(time.Second)
		r := w.Callers()["jwt"](engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
		r.Remote = fmt.Sprintf("10.0.0.%d:1", s.Node.Clock.Unix()%250+1)
		if _, err := s.Do(r); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	others := []string{"instance app 1", "instance app 1", "person ann 1", "token billing 1", "person first-operator 1"}
	s.ExpectReaders(others...)

	before := s.Node.Index()
	read(s.By(service.Token))
	s.ExpectReaders(others...)
	if s.Node.Index() != before {
		t.Error("who reads the same version again costs a write at once")
	}
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "new"))
	read(s.By(service.Token))
	s.ExpectReaders(append([]string{"token billing 2"}, slices.DeleteFunc(slices.Clone(others), func(r string) bool { return r == "token billing 1" })...)...)
	s.Advance(91 * 24 * time.Hour) // programs may still be running
	s.ExpectReaders("token billing 2", "instance app 1", "instance app 1")
	for range 10 {
		s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "newer"))
	}
	s.ExpectReaders()
}

// A batch, a watch and a token for one use read by other ways through core.
func TestReadersOfEachKindOfRead(t *testing.T) {
	t.Parallel()
	s := scenario.NewWorkload(t).Stage
	batch := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "batch"}).Token)
	r := batch.Request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
	r.Ops = append(r.Ops, core.Op{Verb: engine.Read, Path: "secret/data/app/missing", Input: &conclavev1.GetRequest{Path: "app/missing"}})
	if _, err := s.Do(r); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Advance(time.Second)
	once := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "once", NumUses: 1}).Token)
	if _, err := once.Get("app/db"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Advance(time.Second)
	wrapped := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "wrapper"}).Token).Request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
	wrapped.WrapTTL = time.Minute
	if _, err := s.Do(wrapped); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.ExpectReaders("token wrapper 0 wrapped", "token once 1", "token batch 1")
	if _, err := s.Do(s.Request(engine.Read, "sys/readers/secret/data/app/missing", new(conclavev1.ReadersRequest))); !fault.Is(err, fault.NotFound) {
		t.Errorf("the readers of a secret that is not there: %v", err)
	}

	s.Must(engine.Write, "sys/mounts/old", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "old", Type: "kv-v1"}})
	s.Must(engine.Write, "old/app", &conclavev1.Json{Object: []byte(`{"a": 1}`)})
	s.Must(engine.Read, "old/app", new(conclavev1.Kv1ReadRequest))
	if got := s.Readers("old/app"); !slices.Equal(got, []string{"person first-operator 0"}) {
		t.Errorf("an object without versions has the readers %q", got)
	}
	before := s.Node.Index()
	s.Must(engine.Read, "old/app", new(conclavev1.Kv1ReadRequest))
	s.Readers("old/app")
	if s.Node.Index() != before {
		t.Error("who reads the same object again costs a write")
	}
	s.Must(engine.Write, "old/app", &conclavev1.Json{Object: []byte(`{"a": 2}`)})
	before = s.Node.Index()
	s.Must(engine.Read, "old/app", new(conclavev1.Kv1ReadRequest))
	s.Readers("old/app")
	if s.Node.Index() == before {
		t.Error("nobody learns who has the new value of an object without versions")
	}
}

func TestWhoConfirmsCountsByThatAlone(t *testing.T) {
	t.Parallel()
	s := scenario.NewWorkload(t).Stage
	app := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"}).Token)
	confirm := func(by *scenario.Stage, path string, version uint32) error {
		_, err := by.Do(by.Request(engine.Write, "sys/readers/"+path, &conclavev1.ConfirmVersionRequest{Version: version}))
		return err
	}
	read := func() {
		if _, err := app.Get("app/db"); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	read()
	s.ExpectReaders("token billing 1")
	if err := confirm(app, "secret/data/app/db", 1); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "new"))
	read() // it has the new value, and goes on with the old one
	s.ExpectReaders("token billing 1 confirms")
	if err := confirm(app, "secret/data/app/db", 2); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.ExpectReaders("token billing 2 confirms")

	s.Must(engine.Write, "secret/data/other", scenario.Put("other", "v"))
	for _, tt := range []struct {
		by      *scenario.Stage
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
		{s.By(""), "secret/data/app/db", 1, fault.Unauthenticated},
	} {
		if err := confirm(tt.by, tt.path, tt.version); !fault.Is(err, tt.want) {
			t.Errorf("confirming version %d of %s: %v, want %v", tt.version, tt.path, err, tt.want)
		}
	}
}

// Who may read the metadata of a secret may see its readers, and nobody else.
func TestReadersAreAsSecretAsMetadata(t *testing.T) {
	t.Parallel()
	s := scenario.NewWorkload(t).Stage
	s.Policy("about", `path "secret/metadata/app/*" { capabilities = ["read"] }`)
	s.Policy("pinned", `environment = "dev"
path "secret/metadata/*" { capabilities = ["read"] }`)
	ask := func(policy, path string) error {
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{policy}}).Token)
		_, err := by.Do(by.Request(engine.Read, "sys/readers/"+path, new(conclavev1.ReadersRequest)))
		return err
	}
	dev := scenario.Put("dev", "v")
	dev.Metadata = &conclavev1.Metadata{Environment: new(string)}
	*dev.Metadata.Environment = "dev"
	s.Must(engine.Write, "secret/data/dev", dev)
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

// What a node had seen, and not yet handed over, was gone when it was sealed or had crashed.
func TestReadersAreRecalledFromTheAuditLog(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t)
	s := w.Stage
	service := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"}).Token)
	s.Services.Readers.HandOver(t.Context())
	read := func(r *core.Request) {
		t.Helper()
		if _, err := s.Do(r); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	get := func(version uint32) *conclavev1.GetRequest {
		return &conclavev1.GetRequest{Path: "app/db", Version: version}
	}
	read(s.Request(engine.Read, "secret/data/app/db", get(0))) // version 1, and that is not the newest for long
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "new"))
	read(service.Request(engine.Read, "secret/data/app/db", get(0)))
	read(w.Callers()["jwt"](engine.Read, "secret/data/app/db", get(1)))
	wrapped := w.Callers()["cert"](engine.Read, "secret/data/app/db", get(0))
	wrapped.WrapTTL = time.Minute
	read(wrapped)
	s.ForgetReaders()
	got := s.Readers("secret/data/app/db")
	slices.Sort(got)
	if want := []string{"instance app 1", "instance spiffe://a.example/app 0 wrapped", "person first-operator 0", "token billing 2"}; !slices.Equal(got, want) {
		t.Errorf("the node recalls %q, not %q", got, want)
	}
}

func TestOrdersFindTheCallersOfTokenRoles(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Op(engine.Write, "identity/oidc/config", `{"issuer": "https://conclave.example"}`)
	r.Policy("app", `path "identity/oidc/issue/*" { capabilities = ["update"] }`)
	r.Services.Readers.HandOver(t.Context())
	for _, role := range []string{"recalled", "seen"} {
		r.Op(engine.Write, "identity/oidc/role/"+role, `{"key": "default"}`)
		caller := r.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}})
		if r.By(caller.Token).Op(engine.Write, "identity/oidc/issue/"+role, ""); role == "recalled" {
			r.ForgetReaders()
		}
		var residual []string
		for _, x := range r.PlanOf("token="+caller.Accessor, "revoke").Targets {
			if x.Status == "residual" {
				residual = append(residual, x.Id)
			}
		}
		if !slices.Equal(residual, []string{"identity/oidc/issue/" + role}) {
			t.Errorf("the caller of %s leaves %q", role, residual)
		}
	}
}

// The audit log has the machine's time. What a node recalled from it replaced what the node had
// seen itself, and could lie in the cluster's future. Both changed the order of the readers.
func TestReadersHaveTheTimeOfTheCluster(t *testing.T) {
	t.Parallel()
	for name, between := range map[string]func(*scenario.Stage){
		"seen and recalled": func(s *scenario.Stage) { s.Advance(time.Second) },
		"only recalled":     func(s *scenario.Stage) { s.ForgetReaders() },
	} {
		t.Run(name, func(t *testing.T) {
			s := scenario.NewWorkload(t).Stage
			if _, err := s.Get("app/db"); err != nil {
				t.Fatal(fault.Detail(err))
			}
			want := s.Node.Now().Unix()
			between(s)
			s.Services.Readers.HandOver(t.Context())
			got := s.Must(engine.Read, "sys/readers/secret/data/app/db", new(conclavev1.ReadersRequest)).(*conclavev1.Readers).Readers
			if len(got) != 1 || got[0].Last.Seconds != want {
				t.Errorf("the readers are %v, want one who last read at %d", got, want)
			}
		})
	}
}
