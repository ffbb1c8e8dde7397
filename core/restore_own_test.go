package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// commitDirectly commits a transaction without a request.
func (s *stage) commitDirectly(do func(*state.Tx) error) {
	s.Helper()
	if _, err := domain.Change(s.Context(), s.core.Host(), do); err != nil {
		s.Fatal(fault.Detail(err))
	}
}

func actionsOf(out *conclavev1.RestoreSnapshotResponse) string {
	var all []string
	for _, s := range out.Secrets {
		all = append(all, s.Action+" "+s.Path)
	}
	return strings.Join(all, ", ")
}

func TestRestoreSelectsAndPreviews(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	team := s.tenant("team")
	api := team.tenant("api")
	s.op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
	s.op(engine.Write, "plain/x", `{"a": "old"}`)
	for _, name := range []string{"changed", "deleted", "purged", "same"} {
		s.must(engine.Write, "secret/data/"+name, put(name, "old"))
	}
	file := s.archive()
	s.op(engine.Write, "plain/x", `{"a": "new"}`)
	s.must(engine.Write, "secret/data/changed", put("changed", "new"))
	s.op(engine.Delete, "secret/data/deleted", "")
	s.op(engine.Delete, "secret/metadata/purged", "")
	team.must(engine.Write, "secret/data/k", put("k", "new"))
	api.op(engine.Delete, "sys/mounts/secret", "")

	const root = "new-version secret/changed, restore secret/deleted, restore secret/purged"
	before := s.node.Index()
	for _, test := range []struct {
		request snapshot.Request
		want    string
	}{
		{snapshot.Request{}, "replace plain/x, " + root + ", restore team/api/secret/k, new-version team/secret/k"},
		{snapshot.Request{MissingOnly: true}, "restore secret/deleted, restore secret/purged, restore team/api/secret/k"},
		{snapshot.Request{Mount: "secret"}, root},
		{snapshot.Request{OnlyNamespace: "team"}, "restore team/api/secret/k, new-version team/secret/k"},
		{snapshot.Request{OnlyNamespace: "team", Mount: "secret"}, "new-version team/secret/k"},
		{snapshot.Request{OnlyNamespace: "team/api"}, "restore team/api/secret/k"},
	} {
		test.request.Verify, test.request.Preview = true, true
		if got := actionsOf(s.mustRestore(&test.request, file)); got != test.want {
			t.Errorf("%v:\n got %s\nwant %s", test.request.Message(), got, test.want)
		}
	}
	for r, want := range map[*snapshot.Request]fault.Kind{
		{Mount: "none"}: fault.NotFound, {OnlyNamespace: "tea"}: fault.NotFound, {OnlyNamespace: "/team"}: fault.Invalid,
		{Preview: true}: fault.Invalid, {Credentials: true}: fault.Precondition, {Secret: "secret/changed", MissingOnly: true}: fault.Invalid,
	} {
		if _, err := s.restoring(r, file); !fault.Is(err, want) {
			t.Errorf("%v: %v, want %v", r.Message(), err, want)
		}
	}
	if s.node.Index() != before {
		t.Error("a preview or a rejected request has changed the state")
	}

	s.mustRestore(&snapshot.Request{MissingOnly: true}, file)
	s.wantVersions("changed", "old", "new")
	s.wantVersions("deleted", "", "old")
	s.wantVersions("purged", "old")
	api.holds("of team/api")
	if got := actionsOf(s.mustRestore(&snapshot.Request{OnlyNamespace: "team"}, file)); got != "new-version team/secret/k" {
		t.Errorf("the restore of a namespace: %s", got)
	}
	team.holds("of team")
	s.wantVersions("changed", "old", "new")

	other := setUpCluster(t, "othercluster").unseal()
	if _, err := other.restoring(&snapshot.Request{Mount: "secret", Shares: s.init.Shares}, file); !fault.Is(err, fault.Precondition) {
		t.Errorf("a selection from the snapshot of another cluster: %v", err)
	}
}

func TestRestoreAndTheLimitOfVersions(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	for name, most := range map[string]int{"full": 2, "leaked": 2, "single": 1} {
		s.op(engine.Write, "secret/metadata/"+name, fmt.Sprintf(`{"max_versions": %d}`, most))
		s.must(engine.Write, "secret/data/"+name, put(name, "a"))
	}
	file := s.archive()
	s.op(engine.Write, "secret/destroy/leaked", `{"versions": [1]}`)
	for _, name := range []string{"full", "leaked", "single"} {
		s.must(engine.Write, "secret/data/"+name, put(name, "b"))
		s.must(engine.Write, "secret/data/"+name, put(name, "c"))
	}
	if got := actionsOf(s.mustRestore(new(snapshot.Request), file)); got != "new-version secret/full, skip secret/leaked, replace secret/single" {
		t.Errorf("the restore says: %s", got)
	}
	s.wantVersions("full", "", "b", "c", "a")
	s.wantVersions("leaked", "", "b", "c")
	s.wantVersions("single", "", "", "", "a")
	s.op(engine.Delete, "secret/metadata/leaked", "")
	if err := s.hasBelow(s.idOf("secret")+"/\x00leaked/", 0); err != nil {
		t.Errorf("a purged secret leaves records: %v", err)
	}
}

// A mount's settings are restored only with the mount, so the second run must know that it was
// deleted. It must not take a secret that was written meanwhile for a leftover.
func TestInterruptedRestoreOfAMountContinues(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.op(engine.Write, "secret/config", `{"max_versions": 7}`)
	s.must(engine.Write, "secret/data/k", put("k", "saved"))
	file := s.archive()
	s.op(engine.Write, "secret/config", `{"max_versions": 9}`)
	s.op(engine.Delete, "secret/metadata/k", "")
	s.op(engine.Delete, "sys/mounts/secret", "")
	s.breakOff(1)
	if _, err := s.restore(file, false); err == nil {
		t.Fatal("the restore was not interrupted")
	}
	s.node.down = nil
	s.must(engine.Write, "secret/data/k", put("k", "meanwhile"))
	s.mustRestore(new(snapshot.Request), file)
	s.wantVersions("k", "meanwhile", "saved")
	if got := s.op(engine.Read, "secret/config", ""); got["max_versions"] != 7.0 {
		t.Errorf("the settings of the mount are %v", got)
	}
	if again := s.mustRestore(&snapshot.Request{Verify: true}, file); again.Mounts+again.Records != 0 {
		t.Errorf("a third restore would change %v", again)
	}
}

func TestRestoreKeepsAConcurrentWrite(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.must(engine.Write, "secret/data/k", put("k", "one"))
	s.must(engine.Write, "secret/data/k", put("k", "two"))
	file := s.archive()
	s.op(engine.Delete, "secret/metadata/k", "")
	s.node.before = func() { s.must(engine.Write, "secret/data/k", put("k", "concurrent")) }
	s.mustRestore(new(snapshot.Request), file)
	s.wantVersions("k", "concurrent", "two")
}

func TestVerifyHasItsOwnPermission(t *testing.T) {
	t.Parallel()
	s, file := saved(t)
	s.op(engine.Delete, "secret/metadata/app/db", "")
	checker := s.holderOf("checker", `path "sys/snapshot/verify" { capabilities = ["update", "sudo"] }`)
	released := s.holderOf("released", `path "sys/snapshot/restore" { capabilities = ["update", "sudo"] }`)
	for _, caller := range []*stage{checker, released} {
		if out := caller.mustRestore(&snapshot.Request{Verify: true}, file); !out.Own || out.Missing != 1 || len(out.Secrets) > 0 {
			t.Errorf("a verification reports %v", out)
		}
	}
	for _, r := range []*snapshot.Request{{}, {Verify: true, Preview: true}, {Verify: true, Secret: "secret/app/db"}} {
		if _, err := checker.restoring(r, file); !fault.Is(err, fault.Denied) {
			t.Errorf("%v with the permission to verify: %v", r.Message(), err)
		}
	}
	if _, err := s.holderOf("nobody", `path "secret/*" { capabilities = ["read"] }`).restore(file, true); !fault.Is(err, fault.Denied) {
		t.Errorf("a verification without either permission: %v", err)
	}
}

// A promoted follower has another ID than its former primary, and the same keyring.
func TestOwnGoesByTheKeyring(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.must(engine.Write, "secret/data/k", put("k", "saved"))
	rename := func(id string) {
		s.commitDirectly(func(tx *state.Tx) error { tx.PutOpen(state.OpenCluster, []byte(id)); return nil })
	}
	rename("formerprimary")
	file := s.by(s.init.RootToken).archive()
	rename("testcluster")
	s.op(engine.Delete, "secret/metadata/k", "")
	if out := s.mustRestore(new(snapshot.Request), file); !out.Own || out.ClusterId != "formerprimary" {
		t.Errorf("the restore says %v", out)
	}
	s.holds("saved")
}

// Whatever the keys from before a rekey authenticate, their holders could have forged.
func TestSnapshotsFromBeforeARekey(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.Run()
	s.must(engine.Write, "secret/data/k", put("k", "saved"))
	old := s.archive()
	id := s.rekey(&conclavev1.StartRekeyRequest{SecretShares: 1, SecretThreshold: 1})
	_, _ = s.agree(s.init.Shares[0], id)
	made, err := s.agree(s.init.Shares[1], id)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	current := s.archive()
	for generation, file := range [][]byte{old, current} {
		if out := s.mustRestore(&snapshot.Request{Verify: true}, file); !out.Own || out.RetiredKeys != (generation == 0) || out.Generation != uint32(generation+1) {
			t.Errorf("the snapshot of generation %d: %v", generation+1, out)
		}
	}
	if _, err := s.restore(old, true, []byte(made.Keys[0])); err == nil || !strings.Contains(err.Error(), "is of generation 2, but the snapshot opens with the shares of generation 1") {
		t.Errorf("a key share of another generation: %v", err)
	}
	s.op(engine.Delete, "secret/metadata/k", "")
	for _, r := range []*snapshot.Request{{}, {Secret: "secret/k"}} {
		if _, err := s.restoring(r, old); !fault.Is(err, fault.Precondition) {
			t.Errorf("%v without consent: %v", r.Message(), err)
		}
	}
	s.refuses(fault.NotFound)
	for r, file := range map[*snapshot.Request][]byte{{AllowRetiredKeys: true}: old, {Shares: s.init.Shares}: old, {}: current} {
		s.mustRestore(r, file)
		s.holds("saved")
		s.op(engine.Delete, "secret/metadata/k", "")
	}
}

func TestRestoreReportsRecordsWithoutAKind(t *testing.T) {
	t.Parallel()
	old := setUpCluster(t, "oldcluster").unseal()
	paths := []string{"core/future/x", old.idOf("secret") + "/" + engine.Private + "future"}
	set := func(do func(*state.Tx, string)) {
		old.commitDirectly(func(tx *state.Tx) error { do(tx, paths[0]); do(tx, paths[1]); return nil })
	}
	set(func(tx *state.Tx, path string) { tx.Put(path, new(engine.Record)) })
	file := old.archive()
	set((*state.Tx).Delete)
	out := setUp(t).unseal().mustRestore(&snapshot.Request{Shares: old.init.Shares}, file)
	slices.Sort(out.Left)
	if out.Records != 0 || len(out.Left) != 2 || !strings.HasPrefix(out.Left[0], "core/future:") || !strings.HasPrefix(out.Left[1], "secret/:") {
		t.Errorf("the restore says %v", out)
	}
}

func TestRestoreSkipsWhatWouldLoseAVersion(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	for name, most := range map[string]int{"full": 1000, "single": 1} {
		s.op(engine.Write, "secret/metadata/"+name, fmt.Sprintf(`{"max_versions": %d}`, most))
		s.must(engine.Write, "secret/data/"+name, put(name, "a"))
	}
	file := s.archive()
	for range 999 {
		s.must(engine.Write, "secret/data/full", put("full", "b"))
	}
	s.must(engine.Write, "secret/data/single", put("single", "b"))
	s.op(engine.Delete, "secret/data/single", "")
	if got := actionsOf(s.mustRestore(&snapshot.Request{MissingOnly: true}, file)); got != "skip secret/single" {
		t.Errorf("the restore of missing secrets says: %s", got)
	}
	s.op(engine.Write, "secret/undelete/single", `{"versions": [2]}`)
	s.wantVersions("single", "", "b")
	if got := actionsOf(s.mustRestore(new(snapshot.Request), file)); got != "skip secret/full, replace secret/single" {
		t.Errorf("the restore says: %s", got)
	}
	if out := s.mustRestore(&snapshot.Request{Secret: "secret/full"}, file); out.Different != 1 || !strings.Contains(out.Secrets[0].Reason, "removes the oldest") {
		t.Errorf("the restore of one secret says: %v", out)
	}
}

func TestRestoreReportsExpiredValues(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	for _, name := range []string{"changed", "purged"} {
		s.op(engine.Write, "secret/metadata/"+name, `{"delete_version_after": "1h"}`)
		s.must(engine.Write, "secret/data/"+name, put(name, "a"))
	}
	file := s.archive()
	s.tick(2 * time.Hour)
	s.must(engine.Write, "secret/data/changed", put("changed", "b"))
	s.op(engine.Delete, "secret/metadata/purged", "")
	out := s.mustRestore(new(snapshot.Request), file)
	if actionsOf(out) != "skip secret/changed, skip secret/purged" || !strings.Contains(out.Secrets[0].Reason, "expired") {
		t.Errorf("the restore says: %v", out)
	}
	if out := s.mustRestore(&snapshot.Request{Secret: "secret/purged"}, file); out.Missing != 1 || !strings.Contains(out.Secrets[0].Reason, "undelete") {
		t.Errorf("the restore of one secret says: %v", out)
	}
	s.op(engine.Write, "secret/undelete/purged", `{"versions": [1]}`)
	s.wantVersions("purged", "a")
}

func TestRestoreAfterAMountWasMovedAndReplaced(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	for _, name := range []string{"first", "again"} {
		s.op(engine.Write, "sys/mounts/"+name, `{"type": "kv-v1"}`)
		s.op(engine.Write, name+"/x", `{"a": "old"}`)
	}
	file := s.archive()
	s.op(engine.Write, "sys/remount", `{"from": "first", "to": "moved"}`)
	s.op(engine.Write, "moved/x", `{"a": "new"}`)
	if got := actionsOf(s.mustRestore(&snapshot.Request{Secret: "moved/x"}, file)); got != "replace moved/x" {
		t.Errorf("the restore into a moved mount says: %s", got)
	}
	if got := s.op(engine.Read, "moved/x", ""); got["object"] != s.op(engine.Read, "again/x", "")["object"] {
		t.Errorf("the secret is %v", got)
	}
	s.op(engine.Delete, "sys/mounts/again", "")
	s.op(engine.Write, "sys/mounts/again", `{"type": "kv-v1"}`)
	if _, err := s.restoring(&snapshot.Request{Mount: "again"}, file); !fault.Is(err, fault.Precondition) {
		t.Errorf("the restore of a mount whose path is taken: %v", err)
	}
}
