package core_test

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
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// mustRestore runs a restore that has to succeed.
func (s *stage) mustRestore(r *snapshot.Request, file []byte) *conclavev1.RestoreSnapshotResponse {
	s.Helper()
	out, err := s.restoring(r, file)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return out
}

// wantVersions checks all versions of a secret in the mount secret/. An empty string stands for a
// version that cannot be read.
func (s *stage) wantVersions(path string, want ...string) {
	s.Helper()
	var got []string
	for n := range uint32(len(want) + 1) {
		out, _ := s.do(s.request(engine.Read, "secret/data/"+path, &conclavev1.GetRequest{Path: path, Version: n + 1}))
		version, _ := out.(*conclavev1.GetResponse)
		got = append(got, string(version.GetValue().GetBinary()))
	}
	if !slices.Equal(got, append(want, "")) {
		s.Errorf("the versions of %s are %q, want %q", path, got, want)
	}
}

// holderOf returns the stage of a caller whose token has one policy.
func (s *stage) holderOf(name, rules string) *stage {
	s.Helper()
	s.policy(name, rules)
	return s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{name}}).Token)
}

// unsealWith enters two key shares of a namespace, and waits until it serves.
func (s *stage) unsealWith(name string, shares []string) {
	s.Helper()
	for _, share := range shares[:2] {
		if _, err := s.share(name, share); err != nil {
			s.Fatalf("the key holders cannot unseal %s: %v", name, fault.Detail(err))
		}
	}
	for v, err := s.core.Host().View(); err == nil && !v.Complete(); v, err = s.core.Host().View() {
		s.node.fsm.Continue()
	}
}

// The ID of a cluster is not secret. A snapshot that named it counted as the cluster's own, and was
// authenticated by the keyring that it brought.
func TestSnapshotOfANamesakeIsRejected(t *testing.T) {
	t.Parallel()
	namesake := setUpCluster(t, "samecluster").unseal()
	namesake.op(engine.Write, "sys/mounts/planted", `{"type": "kv-v1"}`)
	namesake.op(engine.Write, "planted/x", `{"a": "b"}`)
	s := setUpCluster(t, "samecluster").unseal()
	s.must(engine.Write, "secret/data/app/db", put("app/db", "genuine"))
	before := s.node.Index()
	if out, err := s.restore(namesake.archive(), false, namesake.init.Shares...); !fault.Is(err, fault.Precondition) || s.node.Index() != before {
		t.Errorf("the cluster accepted a snapshot that its keyring does not authenticate: %v, %v", out, err)
	}
}

// A restore replaced the record of a changed secret, and with it all newer versions.
func TestRestoreDestroysNothing(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.must(engine.Write, "secret/data/leaked", put("leaked", "leaked"))
	s.must(engine.Write, "secret/data/changed", put("changed", "old"))
	file := s.archive()
	s.must(engine.Write, "secret/data/leaked", put("leaked", "new"))
	s.op(engine.Write, "secret/destroy/leaked", `{"versions": [1]}`)
	s.must(engine.Write, "secret/data/changed", put("changed", "new"))

	s.mustRestore(new(snapshot.Request), file)
	s.wantVersions("leaked", "", "new")
	s.wantVersions("changed", "old", "new", "old")
	s.mustRestore(&snapshot.Request{IncludeDestroyed: true}, file)
	s.wantVersions("leaked", "", "new", "leaked")
	s.wantVersions("changed", "old", "new", "old")
}

// Verifying needed the permission to restore, which let the caller write any secret without an
// audit record of its path.
func TestRestoreOfOneSecretNeedsThePermissionToWriteIt(t *testing.T) {
	t.Parallel()
	other := setUpCluster(t, "othercluster").unseal()
	s := setUp(t).unseal()
	for at, value := range map[*stage]string{other: "foreign", s: "genuine"} {
		at.op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
		at.op(engine.Write, "plain/db", `{"password": "`+value+`"}`)
	}
	other.must(engine.Write, "secret/data/pay/key", put("pay/key", "foreign"))
	file := other.archive()
	const mayRestore = `path "sys/snapshot/restore" { capabilities = ["update", "sudo"] }` + "\n"
	for _, test := range []struct {
		secret, path, rules string
		allowed             bool
	}{
		{"secret/pay/key", "secret/data/pay/key", "", false},
		{"secret/pay/key", "secret/data/pay/key", `path "secret/data/pay/key" { capabilities = ["update"] }`, false},
		{"secret/pay/key", "secret/data/pay/key", `path "secret/data/pay/key" { capabilities = ["create"] }`, true},
		{"plain/db", "plain/db", `path "plain/db" { capabilities = ["create"] }`, false},
		{"plain/db", "plain/db", `path "plain/db" { capabilities = ["update"] }`, true},
	} {
		caller := s.holderOf("caller", mayRestore+test.rules)
		before := s.node.Index()
		_, err := caller.restoring(&snapshot.Request{Secret: test.secret, Shares: other.init.Shares}, file)
		if changed := s.node.Index() != before; changed != test.allowed || (err == nil) != test.allowed || err != nil && !fault.Is(err, fault.Denied) {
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
	old := setUpCluster(t, "oldcluster").unseal()
	old.tenant("sealed")
	old.tenant("open")
	sealed, open := old.shares("sealed"), old.shares("open")
	old.seal("sealed")
	s := setUp(t).unseal()
	if out := s.mustRestore(&snapshot.Request{Shares: old.init.Shares}, old.archive()); len(out.Left) > 0 {
		t.Errorf("the restore leaves out %q", out.Left)
	}
	s.op(engine.Write, "sys/hold/confirm", "")

	s.unsealWith("sealed", sealed)
	s.in("sealed").holds("of sealed")
	for name, shares := range map[string][]string{"sealed": sealed, "open": open} {
		s.seal(name)
		s.unsealWith(name, shares)
		s.in(name).holds("of " + name)
	}
}

// A restore into a new cluster dropped these settings silently.
func TestRestoreKeepsClusterSettings(t *testing.T) {
	t.Parallel()
	old := setUpCluster(t, "oldcluster").unseal()
	settings := map[string][2]string{
		"sys/rotate/config":      {`{"interval": "720h"}`, "2.592e+06"},
		"sys/config/cors":        {`{"allowed_origins": ["https://example.com"]}`, "example.com"},
		"sys/snapshots/schedule": {`{"interval_seconds": 3600, "keep": 7, "directory": "/mnt/backup"}`, "/mnt/backup"},
	}
	for path, setting := range settings {
		old.op(engine.Write, path, setting[0])
	}
	s := setUp(t).unseal()
	s.mustRestore(&snapshot.Request{Shares: old.init.Shares}, old.archive())
	if got := s.op(engine.Read, "sys/snapshots/schedule", ""); got["paused"] != true || got["due"] == true {
		t.Errorf("before the confirmation the schedule is %v", got)
	}
	s.op(engine.Write, "sys/hold/confirm", "")
	if got := s.op(engine.Read, "sys/snapshots/schedule", ""); got["paused"] == true || got["due"] != true {
		t.Errorf("after the confirmation the schedule is %v", got)
	}
	for path, setting := range settings {
		if got, err := s.as("", engine.Read, path, ""); err != nil || !strings.Contains(fmt.Sprint(got), setting[1]) {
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
	s := setUp(t).unseal()
	value := make([]byte, 512<<10)
	_, _ = rand.Read(value)
	for i := range 32 {
		s.must(engine.Write, fmt.Sprint("secret/data/k", i), put(fmt.Sprint("k", i), string(value)))
	}
	file := s.archive()
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	for name, r := range map[string]*snapshot.Request{"verify": {Verify: true}, "one secret": {Secret: "secret/k7"}} {
		before, most := heap(), 0
		r.Archive = io.MultiReader(bytes.NewReader(file), atEnd(func() { most = max(most, heap()) }))
		if _, err := s.core.RestoreSnapshot(t.Context(), s.request(engine.Write, snapshot.RestorePath, new(conclavev1.Nothing)), r); err != nil {
			t.Fatal(fault.Detail(err))
		}
		if most == 0 || most-before > len(file)/4 {
			t.Errorf("%s holds %d KiB for a snapshot of %d KiB", name, (most-before)>>10, len(file)>>10)
		}
	}
	runtime.KeepAlive(file)
}
