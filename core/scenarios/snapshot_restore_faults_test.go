package scenarios_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// wantVersions checks all versions of a secret in the mount secret/. An empty string stands for a
// version that cannot be read.
func wantVersions(s *scenario.Stage, path string, want ...string) {
	s.Helper()
	var got []string
	for n := range uint32(len(want) + 1) {
		out, _ := s.Do(s.Request(engine.Read, "secret/data/"+path, &conclavev1.GetRequest{Path: path, Version: n + 1}))
		version, _ := out.(*conclavev1.GetResponse)
		got = append(got, string(version.GetValue().GetBinary()))
	}
	if !slices.Equal(got, append(want, "")) {
		s.Errorf("the versions of %s are %q, want %q", path, got, want)
	}
}

// holderOf returns the stage of a caller whose token has one policy.
func holderOf(s *scenario.Stage, name, rules string) *scenario.Stage {
	s.Helper()
	s.Policy(name, rules)
	return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{name}}).Token)
}

// unsealWith enters two key shares of a namespace, and waits until it serves.
func unsealWith(s *scenario.Stage, name string, shares []string) {
	s.Helper()
	for _, share := range shares[:2] {
		if _, err := s.UnsealNamespace(name, share); err != nil {
			s.Fatalf("the key holders cannot unseal %s: %v", name, fault.Detail(err))
		}
	}
	for v, err := s.Services.Host.View(); err == nil && !v.Complete(); v, err = s.Services.Host.View() {
		s.Node.FSM.Continue()
	}
}

// The ID of a cluster is not secret. A snapshot that named it counted as the cluster's own, and was
// authenticated by the keyring that it brought.
func TestSnapshotOfANamesakeIsRejected(t *testing.T) {
	t.Parallel()
	namesake := scenario.NewWithID(t, "samecluster").Unseal()
	namesake.Op(engine.Write, "sys/mounts/planted", `{"type": "kv-v1"}`)
	namesake.Op(engine.Write, "planted/x", `{"a": "b"}`)
	s := scenario.NewWithID(t, "samecluster").Unseal()
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "genuine"))
	before := s.Node.Index()
	if out, err := s.Restore(namesake.Snapshot(), false, namesake.Init.Shares...); !fault.Is(err, fault.Precondition) || s.Node.Index() != before {
		t.Errorf("the cluster accepted a snapshot that its keyring does not authenticate: %v, %v", out, err)
	}
}

// A restore replaced the record of a changed secret, and with it all newer versions.
func TestRestoreDestroysNothing(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/leaked", scenario.Put("leaked", "leaked"))
	s.Must(engine.Write, "secret/data/changed", scenario.Put("changed", "old"))
	file := s.Snapshot()
	s.Must(engine.Write, "secret/data/leaked", scenario.Put("leaked", "new"))
	s.Op(engine.Write, "secret/destroy/leaked", `{"versions": [1]}`)
	s.Must(engine.Write, "secret/data/changed", scenario.Put("changed", "new"))

	s.MustRestore(new(snapshot.Request), file)
	wantVersions(s, "leaked", "", "new")
	wantVersions(s, "changed", "old", "new", "old")
	s.MustRestore(&snapshot.Request{IncludeDestroyed: true}, file)
	wantVersions(s, "leaked", "", "new", "leaked")
	wantVersions(s, "changed", "old", "new", "old")
}

// Verifying needed the permission to restore, which let the caller write any secret without an
// audit record of its path.
func TestRestoreOfOneSecretNeedsThePermissionToWriteIt(t *testing.T) {
	t.Parallel()
	other := scenario.NewWithID(t, "othercluster").Unseal()
	s := scenario.New(t).Unseal()
	for at, value := range map[*scenario.Stage]string{other: "foreign", s: "genuine"} {
		at.Op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
		at.Must(engine.Write, "secret/data/db", scenario.Put("db", value))
	}
	other.Op(engine.Write, "plain/db", `{"password": "foreign"}`)
	other.Must(engine.Write, "secret/data/pay/key", scenario.Put("pay/key", "foreign"))
	file := other.Snapshot()
	const mayRestore = `path "sys/snapshot/restore" { capabilities = ["update", "sudo"] }` + "\n"
	for _, test := range []struct {
		secret, path, rules string
		allowed             bool
	}{
		{"secret/pay/key", "secret/data/pay/key", "", false},
		{"secret/pay/key", "secret/data/pay/key", `path "secret/data/pay/key" { capabilities = ["update"] }`, false},
		{"secret/pay/key", "secret/data/pay/key", `path "secret/data/pay/key" { capabilities = ["create"] }`, true},
		{"secret/db", "secret/data/db", `path "secret/data/db" { capabilities = ["create"] }`, false},
		{"secret/db", "secret/data/db", `path "secret/data/db" { capabilities = ["update"] }`, true},
		{"plain/db", "plain/db", `path "plain/db" { capabilities = ["update"] }`, false},
		{"plain/db", "plain/db", `path "plain/db" { capabilities = ["create"] }`, true},
	} {
		caller := holderOf(s, "caller", mayRestore+test.rules)
		before := s.Node.Index()
		_, err := caller.RestoreWith(&snapshot.Request{Secret: test.secret, Shares: other.Init.Shares}, file)
		if changed := s.Node.Index() != before; changed != test.allowed || (err == nil) != test.allowed || err != nil && !fault.Is(err, fault.Denied) {
			t.Errorf("%s with %q: changed %v, %v", test.secret, test.rules, changed, err)
		}
		var last audit.Record
		if _, err := audit.Read(s.AuditDir, func(r *audit.Record) error {
			if r.Kind == audit.Response {
				last = *r
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if last.Path != test.path || last.Verb != "write" || (last.Decision == "allowed") != test.allowed {
			t.Errorf("%s with %q: the last audit record is %s %s, %s", test.secret, test.rules, last.Verb, last.Path, last.Decision)
		}
	}
}

// A restore into a new cluster dropped sealed namespaces and the key shares of unsealed ones.
func TestRestoreKeepsNamespacesWithKeyShares(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	old.NewNamespace("sealed")
	old.NewNamespace("open")
	sealed, open := old.NamespaceShares("sealed"), old.NamespaceShares("open")
	old.SealNamespace("sealed")
	s := scenario.New(t).Unseal()
	if out := s.MustRestore(&snapshot.Request{Shares: old.Init.Shares}, old.Snapshot()); len(out.Left) > 0 {
		t.Errorf("the restore leaves out %q", out.Left)
	}
	s.Op(engine.Write, "sys/hold/confirm", "")

	unsealWith(s, "sealed", sealed)
	s.In("sealed").ExpectValue("of sealed")
	for name, shares := range map[string][]string{"sealed": sealed, "open": open} {
		s.SealNamespace(name)
		unsealWith(s, name, shares)
		s.In(name).ExpectValue("of " + name)
	}
}

// A restore into a new cluster dropped these settings silently.
func TestRestoreKeepsClusterSettings(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	directory := t.TempDir()
	settings := map[string][2]string{
		"sys/rotate/config":      {`{"interval": "720h"}`, "2.592e+06"},
		"sys/config/cors":        {`{"allowed_origins": ["https://example.com"]}`, "example.com"},
		"sys/snapshots/schedule": {fmt.Sprintf(`{"interval_seconds": 3600, "keep": 7, "directory": %q}`, directory), directory},
	}
	for path, setting := range settings {
		old.Op(engine.Write, path, setting[0])
	}
	s := scenario.New(t).Unseal()
	s.MustRestore(&snapshot.Request{Shares: old.Init.Shares}, old.Snapshot())
	if got := s.Op(engine.Read, "sys/snapshots/schedule", ""); got["paused"] != true || got["due"] == true {
		t.Errorf("before the confirmation the schedule is %v", got)
	}
	s.Op(engine.Write, "sys/hold/confirm", "")
	if got := s.Op(engine.Read, "sys/snapshots/schedule", ""); got["paused"] == true || got["due"] != true {
		t.Errorf("after the confirmation the schedule is %v", got)
	}
	for path, setting := range settings {
		if got, err := s.As("", engine.Read, path, ""); err != nil || !strings.Contains(fmt.Sprint(got), setting[1]) {
			t.Errorf("%s is %v, %v", path, got, err)
		}
	}
}

// atEnd calls a function when a reader has reached it.
type atEnd func()

func (f atEnd) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// Each request held the whole snapshot in the memory of the leader. The test measures the heap of
// the process, so it is not parallel.
func TestSnapshotIsNotHeldInMemory(t *testing.T) {
	s := scenario.New(t).Unseal()
	value := make([]byte, 512<<10)
	_, _ = rand.Read(value)
	for i := range 32 {
		s.Must(engine.Write, fmt.Sprint("secret/data/k", i), scenario.Put(fmt.Sprint("k", i), string(value)))
	}
	file := s.Snapshot()
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	for name, r := range map[string]*snapshot.Request{"verify": {Verify: true}, "one secret": {Secret: "secret/k7"}} {
		before, most := heap(), 0
		r.Archive = io.MultiReader(bytes.NewReader(file), atEnd(func() { most = max(most, heap()) }))
		if _, err := s.Core.RestoreSnapshot(t.Context(), s.Request(engine.Write, snapshot.RestorePath, new(conclavev1.Nothing)), r); err != nil {
			t.Fatal(fault.Detail(err))
		}
		if most == 0 || most-before > len(file)/4 {
			t.Errorf("%s holds %d KiB for a snapshot of %d KiB", name, (most-before)>>10, len(file)>>10)
		}
	}
	runtime.KeepAlive(file)
}
