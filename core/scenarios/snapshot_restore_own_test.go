package scenarios_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func actionsOf(out *conclavev1.RestoreSnapshotResponse) string {
	var all []string
	for _, s := range out.Secrets {
		all = append(all, s.Action+" "+s.Path)
	}
	return strings.Join(all, ", ")
}

func TestRestoreSelectsAndPreviews(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	api := team.NewNamespace("api")
	s.Op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
	s.Op(engine.Write, "plain/x", `{"a": "old"}`)
	for _, name := range []string{"changed", "deleted", "purged", "same"} {
		s.Must(engine.Write, "secret/data/"+name, scenario.Put(name, "old"))
	}
	file := s.Snapshot()
	s.Op(engine.Write, "plain/x", `{"a": "new"}`)
	s.Must(engine.Write, "secret/data/changed", scenario.Put("changed", "new"))
	s.Op(engine.Delete, "secret/data/deleted", "")
	s.Op(engine.Delete, "secret/metadata/purged", "")
	team.Must(engine.Write, "secret/data/k", scenario.Put("k", "new"))
	api.Op(engine.Delete, "sys/mounts/secret", "")

	const root = "new-version secret/changed, restore secret/deleted, restore secret/purged"
	before := s.Node.Index()
	for _, test := range []struct {
		request snapshot.Request
		want    string
	}{
		{snapshot.Request{}, "skip plain/x, " + root + ", restore team/api/secret/k, new-version team/secret/k"},
		{snapshot.Request{MissingOnly: true}, "restore secret/deleted, restore secret/purged, restore team/api/secret/k"},
		{snapshot.Request{Mount: "secret"}, root},
		{snapshot.Request{Namespace: "team"}, "restore team/api/secret/k, new-version team/secret/k"},
		{snapshot.Request{Namespace: "team", Mount: "secret"}, "new-version team/secret/k"},
		{snapshot.Request{Namespace: "team/api"}, "restore team/api/secret/k"},
	} {
		test.request.Verify, test.request.Preview = true, true
		if got := actionsOf(s.MustRestore(&test.request, file)); got != test.want {
			t.Errorf("%v:\n got %s\nwant %s", test.request.Message(), got, test.want)
		}
	}
	for r, want := range map[*snapshot.Request]fault.Kind{
		{Mount: "none"}: fault.NotFound, {Namespace: "tea"}: fault.NotFound, {Namespace: "/team"}: fault.Invalid,
		{Preview: true}: fault.Invalid, {Credentials: true}: fault.Precondition, {Secret: "secret/changed", MissingOnly: true}: fault.Invalid,
	} {
		if _, err := s.RestoreWith(r, file); !fault.Is(err, want) {
			t.Errorf("%v: %v, want %v", r.Message(), err, want)
		}
	}
	if s.Node.Index() != before {
		t.Error("a preview or a rejected request has changed the state")
	}

	s.MustRestore(&snapshot.Request{MissingOnly: true}, file)
	wantVersions(s, "changed", "old", "new")
	wantVersions(s, "deleted", "", "old")
	wantVersions(s, "purged", "old")
	api.ExpectValue("of team/api")
	if got := actionsOf(s.MustRestore(&snapshot.Request{Namespace: "team"}, file)); got != "new-version team/secret/k" {
		t.Errorf("the restore of a namespace: %s", got)
	}
	team.ExpectValue("of team")
	wantVersions(s, "changed", "old", "new")

	other := scenario.NewWithID(t, "othercluster").Unseal()
	if _, err := other.RestoreWith(&snapshot.Request{Mount: "secret", Shares: s.Init.Shares}, file); !fault.Is(err, fault.Precondition) {
		t.Errorf("a selection from the snapshot of another cluster: %v", err)
	}
}

func TestRestoreAndTheLimitOfVersions(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for name, most := range map[string]int{"full": 2, "leaked": 2, "single": 1} {
		s.Op(engine.Write, "secret/metadata/"+name, fmt.Sprintf(`{"max_versions": %d}`, most))
		s.Must(engine.Write, "secret/data/"+name, scenario.Put(name, "a"))
	}
	file := s.Snapshot()
	s.Op(engine.Write, "secret/destroy/leaked", `{"versions": [1]}`)
	for _, name := range []string{"full", "leaked", "single"} {
		s.Must(engine.Write, "secret/data/"+name, scenario.Put(name, "b"))
		s.Must(engine.Write, "secret/data/"+name, scenario.Put(name, "c"))
	}
	if got := actionsOf(s.MustRestore(new(snapshot.Request), file)); got != "new-version secret/full, skip secret/leaked, skip secret/single" {
		t.Errorf("the restore says: %s", got)
	}
	wantVersions(s, "full", "", "b", "c", "a")
	wantVersions(s, "leaked", "", "b", "c")
	wantVersions(s, "single", "", "", "c")
	s.Op(engine.Delete, "secret/metadata/leaked", "")
	if err := s.HasBelow(idOf(s, "secret")+"/\x00leaked/", 0); err != nil {
		t.Errorf("a purged secret leaves records: %v", err)
	}
}

// A mount's settings are restored only with the mount, so the second run must know that it was
// deleted. It must not take a secret that was written meanwhile for a leftover.
func TestInterruptedRestoreOfAMountContinues(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "secret/config", `{"max_versions": 7}`)
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "saved"))
	file := s.Snapshot()
	s.Op(engine.Write, "secret/config", `{"max_versions": 9}`)
	s.Op(engine.Delete, "secret/metadata/k", "")
	s.Op(engine.Delete, "sys/mounts/secret", "")
	breakOff(s, 1)
	if _, err := s.Restore(file, false); err == nil {
		t.Fatal("the restore was not interrupted")
	}
	s.Node.CommitErr = nil
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "meanwhile"))
	s.MustRestore(new(snapshot.Request), file)
	wantVersions(s, "k", "meanwhile", "saved")
	if got := s.Op(engine.Read, "secret/config", ""); got["max_versions"] != 7.0 {
		t.Errorf("the settings of the mount are %v", got)
	}
	if again := s.MustRestore(&snapshot.Request{Verify: true}, file); again.Mounts+again.Records != 0 {
		t.Errorf("a third restore would change %v", again)
	}
}

func TestRestoreKeepsAConcurrentWrite(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "one"))
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "two"))
	file := s.Snapshot()
	s.Op(engine.Delete, "secret/metadata/k", "")
	s.Node.BeforeCommit = func() { s.Must(engine.Write, "secret/data/k", scenario.Put("k", "concurrent")) }
	s.MustRestore(new(snapshot.Request), file)
	wantVersions(s, "k", "concurrent", "two")
}

func TestVerifyHasItsOwnPermission(t *testing.T) {
	t.Parallel()
	s, file := scenario.NewWithSnapshot(t)
	s.Op(engine.Delete, "secret/metadata/app/db", "")
	checker := holderOf(s, "checker", `path "sys/snapshot/verify" { capabilities = ["update", "sudo"] }`)
	released := holderOf(s, "released", `path "sys/snapshot/restore" { capabilities = ["update", "sudo"] }`)
	for _, caller := range []*scenario.Stage{checker, released} {
		if out := caller.MustRestore(&snapshot.Request{Verify: true}, file); !out.Own || out.Missing != 1 || len(out.Secrets) > 0 {
			t.Errorf("a verification reports %v", out)
		}
	}
	for _, r := range []*snapshot.Request{{}, {Verify: true, Preview: true}, {Verify: true, Secret: "secret/app/db"}} {
		if _, err := checker.RestoreWith(r, file); !fault.Is(err, fault.Denied) {
			t.Errorf("%v with the permission to verify: %v", r.Message(), err)
		}
	}
	if _, err := holderOf(s, "nobody", `path "secret/*" { capabilities = ["read"] }`).Restore(file, true); !fault.Is(err, fault.Denied) {
		t.Errorf("a verification without either permission: %v", err)
	}
}

// A promoted follower has another ID than its former primary, and the same keyring.
func TestOwnGoesByTheKeyring(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "saved"))
	rename := func(id string) {
		s.CommitDirectly(func(tx *state.Tx) error { tx.PutOpen(state.OpenCluster, []byte(id)); return nil })
	}
	rename("formerprimary")
	file := s.By(s.Init.RootToken).Snapshot()
	rename("testcluster")
	s.Op(engine.Delete, "secret/metadata/k", "")
	if out := s.MustRestore(new(snapshot.Request), file); !out.Own || out.ClusterId != "formerprimary" {
		t.Errorf("the restore says %v", out)
	}
	s.ExpectValue("saved")
}

// Whatever the keys from before a rekey authenticate, their holders could have forged.
func TestSnapshotsFromBeforeARekey(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Run()
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "saved"))
	old := s.Snapshot()
	id := s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 1, SecretThreshold: 1})
	_, _ = s.AgreeToRekey(s.Init.Shares[0], id)
	made, err := s.AgreeToRekey(s.Init.Shares[1], id)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.VerifyRekey(made)
	current := s.Snapshot()
	for generation, file := range [][]byte{old, current} {
		if out := s.MustRestore(&snapshot.Request{Verify: true}, file); !out.Own || out.RetiredKeys != (generation == 0) || out.Generation != uint32(generation+1) {
			t.Errorf("the snapshot of generation %d: %v", generation+1, out)
		}
	}
	if _, err := s.Restore(old, true, []byte(made.Keys[0])); err == nil || !strings.Contains(err.Error(), "is of generation 2, but the snapshot opens with the shares of generation 1") {
		t.Errorf("a key share of another generation: %v", err)
	}
	s.Op(engine.Delete, "secret/metadata/k", "")
	for _, r := range []*snapshot.Request{{}, {Secret: "secret/k"}} {
		if _, err := s.RestoreWith(r, old); !fault.Is(err, fault.Precondition) {
			t.Errorf("%v without consent: %v", r.Message(), err)
		}
	}
	s.ExpectReadError(fault.NotFound)
	for r, file := range map[*snapshot.Request][]byte{{AllowRetiredKeys: true}: old, {Shares: s.Init.Shares}: old, {}: current} {
		s.MustRestore(r, file)
		s.ExpectValue("saved")
		s.Op(engine.Delete, "secret/metadata/k", "")
	}
}

func TestRestoreReportsRecordsWithoutAKind(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	paths := []string{"core/future/x", idOf(old, "secret") + "/" + engine.Private + "future"}
	set := func(do func(*state.Tx, string)) {
		old.CommitDirectly(func(tx *state.Tx) error { do(tx, paths[0]); do(tx, paths[1]); return nil })
	}
	set(func(tx *state.Tx, path string) { tx.Put(path, new(engine.Record)) })
	file := old.Snapshot()
	set((*state.Tx).Delete)
	out := scenario.New(t).Unseal().MustRestore(&snapshot.Request{Shares: old.Init.Shares}, file)
	slices.Sort(out.Left)
	if out.Records != 0 || len(out.Left) != 2 || !strings.HasPrefix(out.Left[0], "core/future:") || !strings.HasPrefix(out.Left[1], "secret/:") {
		t.Errorf("the restore says %v", out)
	}
}

func TestRestoreSkipsWhatWouldLoseAVersion(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for name, most := range map[string]int{"full": 1000, "single": 1} {
		s.Op(engine.Write, "secret/metadata/"+name, fmt.Sprintf(`{"max_versions": %d}`, most))
		s.Must(engine.Write, "secret/data/"+name, scenario.Put(name, "a"))
	}
	file := s.Snapshot()
	for range 999 {
		s.Must(engine.Write, "secret/data/full", scenario.Put("full", "b"))
	}
	s.Must(engine.Write, "secret/data/single", scenario.Put("single", "b"))
	s.Op(engine.Delete, "secret/data/single", "")
	if got := actionsOf(s.MustRestore(&snapshot.Request{MissingOnly: true}, file)); got != "skip secret/single" {
		t.Errorf("the restore of missing secrets says: %s", got)
	}
	s.Op(engine.Write, "secret/undelete/single", `{"versions": [2]}`)
	wantVersions(s, "single", "", "b")
	if got := actionsOf(s.MustRestore(new(snapshot.Request), file)); got != "skip secret/full, skip secret/single" {
		t.Errorf("the restore says: %s", got)
	}
	for path, want := range map[string]string{"secret/full": "remove the oldest", "secret/single": "keeps no history"} {
		if _, err := s.RestoreWith(&snapshot.Request{Secret: path}, file); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), want) {
			t.Errorf("the restore of %s: %v", path, err)
		}
	}

	s.Op(engine.Write, "secret/destroy/full", `{"versions": [1]}`)
	s.Op(engine.Write, "secret/metadata/single", `{"max_versions": 2}`)
	if got := actionsOf(s.MustRestore(&snapshot.Request{IncludeDestroyed: true}, file)); got != "new-version secret/full, new-version secret/single" {
		t.Errorf("after its advice, the restore says: %s", got)
	}
}

func TestRestoreReportsExpiredValues(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, name := range []string{"changed", "purged"} {
		s.Op(engine.Write, "secret/metadata/"+name, `{"delete_version_after": "1h"}`)
		s.Must(engine.Write, "secret/data/"+name, scenario.Put(name, "a"))
	}
	file := s.Snapshot()
	s.Advance(2 * time.Hour)
	s.Must(engine.Write, "secret/data/changed", scenario.Put("changed", "b"))
	s.Op(engine.Delete, "secret/metadata/purged", "")
	out := s.MustRestore(new(snapshot.Request), file)
	if actionsOf(out) != "skip secret/changed, skip secret/purged" || !strings.Contains(out.Secrets[0].Reason, "expired") {
		t.Errorf("the restore says: %v", out)
	}
	if out := s.MustRestore(&snapshot.Request{Secret: "secret/purged"}, file); out.Missing != 1 || !strings.Contains(out.Secrets[0].Reason, "undelete") {
		t.Errorf("the restore of one secret says: %v", out)
	}
	s.Op(engine.Write, "secret/undelete/purged", `{"versions": [1]}`)
	wantVersions(s, "purged", "a")
}

func TestRestoreAfterAMountWasMovedAndReplaced(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, name := range []string{"first", "again"} {
		s.Op(engine.Write, "sys/mounts/"+name, `{"type": "kv-v1"}`)
		s.Op(engine.Write, name+"/x", `{"a": "old"}`)
	}
	file := s.Snapshot()
	s.Op(engine.Write, "sys/remount", `{"from": "first", "to": "moved"}`)
	s.Op(engine.Delete, "moved/x", "")
	if got := actionsOf(s.MustRestore(&snapshot.Request{Secret: "moved/x"}, file)); got != "restore moved/x" {
		t.Errorf("the restore into a moved mount says: %s", got)
	}
	if got := s.Op(engine.Read, "moved/x", ""); got["object"] != s.Op(engine.Read, "again/x", "")["object"] {
		t.Errorf("the secret is %v", got)
	}
	s.Op(engine.Delete, "sys/mounts/again", "")
	s.Op(engine.Write, "sys/mounts/again", `{"type": "kv-v1"}`)
	if _, err := s.RestoreWith(&snapshot.Request{Mount: "again"}, file); !fault.Is(err, fault.Precondition) {
		t.Errorf("the restore of a mount whose path is taken: %v", err)
	}
}

// --mount matched both the former and the current path, and so restored two mounts.
func TestRestoreOfAMountGoesByItsCurrentPath(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, name := range []string{"blue", "green"} {
		s.Op(engine.Write, "sys/mounts/"+name, `{"type": "kv-v1"}`)
		s.Op(engine.Write, name+"/x", `{"a": "old"}`)
	}
	file := s.Snapshot()
	s.Op(engine.Delete, "blue/x", "")
	s.Op(engine.Delete, "green/x", "")
	s.Op(engine.Write, "sys/remount", `{"from": "blue", "to": "aside"}`)
	s.Op(engine.Write, "sys/remount", `{"from": "green", "to": "blue"}`)
	if got := actionsOf(s.MustRestore(&snapshot.Request{Mount: "blue"}, file)); got != "restore blue/x" {
		t.Errorf("the restore says: %s", got)
	}
}

func TestRestoreNamesAKeptMountOnlyIfItDiffers(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/mounts/transit", `{"type": "transit"}`)
	s.Op(engine.Write, "transit/keys/k", "")
	file := s.Snapshot()
	s.Op(engine.Write, "transit/keys/newer", "")
	if out := s.MustRestore(new(snapshot.Request), file); len(out.Left) > 0 {
		t.Errorf("the mount has all of the snapshot, and the restore leaves out %q", out.Left)
	}
	s.Op(engine.Write, "transit/keys/k/rotate", "")
	if out := s.MustRestore(new(snapshot.Request), file); len(out.Left) != 1 || out.Records != 0 {
		t.Errorf("after a rotation, the restore says %v", out)
	}
}

// A namespace in the field "namespace" was ignored, and the CLI of 0.7.0 sends none.
func TestNoFormOfAScopeWidensARestore(t *testing.T) {
	t.Parallel()
	type message = conclavev1.RestoreSnapshotRequest
	for _, m := range []*message{{Namespace: "team"}, {OnlyNamespace: "team"}, {Namespace: "team/", OnlyNamespace: "team"}} {
		r := snapshot.NewRequest(m, nil)
		if err := snapshot.CheckScope(m, ""); err != nil || r.Namespace != "team" || r.Message().OnlyNamespace != "team" {
			t.Errorf("%v is relayed as %v: %v", m, r.Message(), err)
		}
	}
	for m, valid := range map[*message]bool{
		{}: false, {AllowRetiredKeys: true}: false, {Namespace: "/", OnlyNamespace: "team"}: false, {Namespace: "a", OnlyNamespace: "b"}: false,
		{Namespace: "/"}: true, {Verify: true}: true, {Mount: "secret"}: true, {Secret: "secret/k"}: true, {Shares: [][]byte{{1}}}: true,
	} {
		if err := snapshot.CheckScope(m, ""); (err == nil) != valid {
			t.Errorf("%v: %v", m, err)
		}
	}

	old := scenario.NewWithID(t, "oldcluster").Unseal()
	old.NewNamespace("team")
	s := scenario.New(t).Unseal()
	before := s.Node.Index()
	for _, r := range []*snapshot.Request{{Shares: old.Init.Shares}, {Shares: old.Init.Shares, Credentials: true}} {
		if _, err := s.In("team").RestoreWith(r, old.Snapshot()); err == nil || s.Node.Index() != before {
			t.Errorf("a restore that cannot obey its namespace: %v", err)
		}
	}
}

// A disabled mount keeps its records until the sweep, and they came back with the mount.
func TestRestoredMountServesNoLeftovers(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	file := s.Snapshot()
	s.Must(engine.Write, "secret/data/k", scenario.Put("k", "leftover"))
	s.Op(engine.Delete, "sys/mounts/secret", "")
	s.MustRestore(new(snapshot.Request), file)
	s.ExpectReadError(fault.NotFound)
}
