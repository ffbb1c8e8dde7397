package scenarios_test

import (
	"reflect"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Rights come back, and no proof or token of the old cluster does. Whoever was shut out after the
// archive, as its audit log tells, stays out.
func TestRestoreBringsRightsHeld(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster", userpass.WeakEngine()).Unseal()
	old.Policy("dev", `path "secret/data/*" { capabilities = ["read"] }`)
	old.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "v"))
	old.Op(engine.Write, "sys/policies/password/long", `{"policy": "length = 20\nrule \"charset\" { charset = \"abcdefghij\" }"}`)
	old.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	old.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	old.Op(engine.Write, "auth/token/roles/ci", `{"allowed_policies": "dev"}`)
	old.Op(engine.Write, "sys/quotas/rate-limit/all", `{"rate": 5000}`)
	login := func(s *scenario.Stage, name string) (string, error) {
		a, err := s.As("", engine.Write, "auth/userpass/login/"+name, `{"password": "correct horse battery"}`)
		return a.Text("token"), err
	}
	entities := map[string]string{}
	for _, name := range []string{"ann", "bob", "eve"} {
		old.Op(engine.Write, "auth/userpass/users/"+name, `{"password": "correct horse battery", "token_policies": "dev"}`)
		token, err := login(old, name)
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		about, err := old.By(token).Lookup()
		if err != nil {
			t.Fatal(err)
		}
		entities[name] = about.EntityId
	}
	old.Op(engine.Write, "identity/group/name/team", `{"member_entity_ids": ["`+entities["ann"]+`"]}`)
	old.Op(engine.Write, "auth/approle/role/app", `{"token_policies": "dev"}`)
	role, secret := old.Op(engine.Read, "auth/approle/role/app/role-id", "").Text("role_id"), old.Op(engine.Write, "auth/approle/role/app/secret-id", `{}`).Text("secret_id")
	archive := old.Snapshot()

	old.Op(engine.Write, "identity/entity/id/"+entities["bob"], `{"disabled": true}`)
	old.Op(engine.Delete, "auth/userpass/users/eve", "")
	old.Policy("dev", `path "secret/data/app/*" { capabilities = ["read"] }`)

	s := scenario.New(t, userpass.WeakEngine()).Unseal()
	out, err := s.RestoreWith(&snapshot.Request{Shares: old.Init.Shares, Changes: changes(old)}, archive)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	notes := strings.Join(out.Notes, "\n")
	for _, want := range []string{entities["bob"], "repeated: delete auth/userpass/users/eve", "sys/policies/acl/dev was lost"} {
		if !strings.Contains(notes, want) {
			t.Errorf("the notes lack %q:\n%s", want, notes)
		}
	}
	if _, err := login(s, "ann"); !fault.Is(err, fault.Precondition) {
		t.Errorf("somebody logs in before the confirmation: %v", err)
	}
	s.Op(engine.Write, "sys/hold/confirm", "")
	token, err := login(s, "ann")
	if err != nil || !s.CanRead(token, "app/db") {
		t.Errorf("after it: %v", fault.Detail(err))
	}
	for _, name := range []string{"bob", "eve"} {
		if token, err := login(s, name); err == nil && s.CanRead(token, "app/db") {
			t.Errorf("%s, who was shut out, is back", name)
		}
	}
	if _, err := s.As("", engine.Write, "auth/approle/login", `{"role_id": "`+role+`", "secret_id": "`+secret+`"}`); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a secret id of the old cluster counts: %v", err)
	}
	for _, path := range []string{"sys/policies/acl/dev", "sys/policies/password/long", "auth/token/roles/ci", "sys/quotas/rate-limit/all", "identity/group/name/team", "auth/approle/role/app", "sys/auth/userpass"} {
		s.Op(engine.Read, path, "")
	}
}

// The rate limits of the archive refused the calls that shut people out again, and each refusal was
// taken for somebody whom the archive does not have.
func TestRestoredQuotasDoNotHinderTheRestore(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	for _, name := range []string{"ann", "bob"} {
		old.Op(engine.Write, "identity/entity/name/"+name, `{}`)
	}
	old.Op(engine.Write, "sys/quotas/rate-limit/all", `{"rate": 1, "interval": 3600}`)
	archive := old.Snapshot()
	s := scenario.New(t).Unseal()
	changes := []*conclavev1.SnapshotChange{{Verb: "write", Path: "identity/entity/name/ann"}, {Verb: "write", Path: "identity/entity/name/bob"}}
	if _, err := s.RestoreWith(&snapshot.Request{Shares: old.Init.Shares, Changes: changes}, archive); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Op(engine.Delete, "sys/quotas/rate-limit/all", "")
	for _, name := range []string{"ann", "bob"} {
		if v := s.Op(engine.Read, "identity/entity/name/"+name, ""); v["disabled"] != true {
			t.Errorf("%s, who was shut out, is back: %v", name, v)
		}
	}
}

// changes are the last three that the audit log has, as the command reads them.
func changes(s *scenario.Stage) (all []*conclavev1.SnapshotChange) {
	_, err := audit.Read(s.AuditDir, func(r *audit.Record) error {
		if r.Kind == audit.Request && engine.Verb(r.Verb).Changes() {
			all = append(all, &conclavev1.SnapshotChange{Namespace: r.Namespace, Verb: r.Verb, Path: r.Path})
		}
		return nil
	})
	if err != nil {
		s.Fatal(err)
	}
	return all[len(all)-3:]
}

// Into its own cluster an archive brings secrets alone, and needs no shares.
func TestRestoreIntoItsOwnCluster(t *testing.T) {
	t.Parallel()
	s, archive := scenario.NewWithSnapshot(t)
	s.Op(engine.Write, "sys/namespaces-unlock/team", "")
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "three"))
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "four"))
	s.Must(engine.Write, "secret/data/new", scenario.Put("new", "since"))
	plain := s.Op(engine.Read, "more/x", "")
	s.Op(engine.Delete, "sys/mounts/more", "")
	s.Op(engine.Delete, "sys/policies/acl/old", "")
	s.Op(engine.Delete, "team/own/metadata/deep", "")
	before := s.Node.Index()
	plan, err := s.Restore(archive, true)
	if err != nil || !plan.Own || plan.Mounts != 1 || plan.Missing != 2 || plan.Different != 1 {
		t.Fatalf("the plan is %v, %v", plan, err)
	}
	if s.Node.Index() != before {
		t.Error("a look at an archive changes the state")
	}
	out, err := s.Restore(archive, false)
	if err != nil || out.Records != plan.Records || out.Missing != 2 {
		t.Fatalf("the restore says %v, %v", out, err)
	}
	if got, err := s.Get("app/db"); got != "two" || err != nil {
		t.Errorf("a secret is %q, %v", got, err)
	}
	if got, err := s.Get("new"); got != "since" || err != nil {
		t.Errorf("what was made since is %q, %v", got, err)
	}
	if got := s.Op(engine.Read, "more/x", ""); !reflect.DeepEqual(got, plain) {
		t.Errorf("a mount that was disabled has %v", got)
	}
	s.Op(engine.Read, "team/own/data/deep", "")
	if _, err := s.As("", engine.Read, "sys/policies/acl/old", ""); !fault.Is(err, fault.NotFound) {
		t.Errorf("a policy came back: %v", err)
	}
	if v := s.Op(engine.Read, "sys/hold", ""); v["held"] == true {
		t.Error("the cluster is held")
	}
	if err := s.HasBelow(idOf(s, "secret")+"/\x00app/db/", 4); err != nil {
		t.Errorf("the older versions of the secret: %v", err)
	}
	if again, err := s.Restore(archive, true); err != nil || again.Records != 0 {
		t.Errorf("a second restore would change %v, %v", again, err)
	}
	s.Op(engine.Delete, "sys/namespaces/team", "")
	if out, err := s.Restore(archive, false); err != nil || len(out.Left) != 1 {
		t.Errorf("a deleted namespace: %v, %v", out, err)
	}
}

func TestRestoreOfASingleSecret(t *testing.T) {
	t.Parallel()
	s, archive := scenario.NewWithSnapshot(t)
	one := func(namespace, path string) error {
		_, err := s.RestoreWith(&snapshot.Request{Secret: path, Namespace: namespace}, archive)
		return err
	}
	s.Op(engine.Delete, "secret/metadata/app/db", "")
	if err := one("", "secret/app/db"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	first := s.Must(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db", Version: 1}).(*conclavev1.GetResponse)
	if got, _ := s.Get("app/db"); got != "two" || string(first.Value.GetBinary()) != "one" {
		t.Errorf("a secret that was gone is %q, and was %q", got, first.Value.GetBinary())
	}
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "three"))
	if err := one("", "secret/app/db"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	now := s.Must(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"}).(*conclavev1.GetResponse)
	if string(now.Value.GetBinary()) != "two" || now.Version.Version != 4 {
		t.Errorf("a secret that is there becomes %v", now)
	}
	plain := s.Op(engine.Read, "more/x", "")
	s.Op(engine.Write, "more/x", `{"a": "changed"}`)
	if err := one("", "more/x"); !fault.Is(err, fault.Precondition) {
		t.Errorf("the only copy of a value is replaced: %v", err)
	}
	s.Op(engine.Delete, "more/x", "")
	if err := one("", "more/x"); err != nil || !reflect.DeepEqual(s.Op(engine.Read, "more/x", ""), plain) {
		t.Errorf("a secret without versions: %v", err)
	}
	s.Op(engine.Write, "sys/namespaces-unlock/team", "")
	s.Op(engine.Delete, "team/own/metadata/deep", "")
	if err := one("team", "own/deep"); err != nil {
		t.Errorf("in a namespace: %v", fault.Detail(err))
	}
	s.Op(engine.Read, "team/own/data/deep", "")
	for _, path := range []string{"secret/app", "secret", "nowhere/x", "secret/\x00config", "sys/mounts"} {
		if err := one("", path); !fault.Is(err, fault.NotFound) {
			t.Errorf("%q: %v", path, err)
		}
	}
}

// Other systems take the newest password that was set there. A restore of an older archive locked
// the cluster out.
func TestCredentialsComeFromTheNewestArchive(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster", (&scenario.Bank{Accounts: map[string]string{}}).Engine()).Unseal()
	old.Op(engine.Write, "sys/namespaces/team", "")
	for _, in := range []string{"", "team"} {
		old.Namespace = in
		old.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	}
	write := func(value string) {
		for _, old.Namespace = range []string{"", "team"} {
			old.Op(engine.Write, "bank/keys/a", `{"is":"`+value+`"}`)
			old.Op(engine.Write, "bank/notes/a", `{"is":"`+value+`"}`)
		}
		old.Namespace = ""
	}
	write("old")
	archive := old.Snapshot()
	write("new")
	old.Op(engine.Write, "bank/keys/later", `{"is":"new"}`)
	newest := old.Snapshot()

	s := scenario.New(t, (&scenario.Bank{Accounts: map[string]string{}}).Engine()).Unseal()
	again := func() error {
		_, err := s.RestoreWith(&snapshot.Request{Shares: old.Init.Shares, Credentials: true}, newest)
		return err
	}
	if err := again(); !fault.Is(err, fault.Precondition) {
		t.Errorf("without a restore before it: %v", err)
	}
	if _, err := s.RestoreWith(&snapshot.Request{Shares: old.Init.Shares}, archive); err != nil {
		t.Fatal(fault.Detail(err))
	}
	if err := again(); err != nil {
		t.Fatal(fault.Detail(err))
	}
	for _, s.Namespace = range []string{"", "team"} {
		if key, note := s.Op(engine.Read, "bank/keys/a", ""), s.Op(engine.Read, "bank/notes/a", ""); key["is"] != "new" || note["is"] != "old" {
			t.Errorf("in %q the key is %v, and the note %v", s.Namespace, key, note)
		}
	}
	s.Namespace = ""
	if _, err := s.Do(s.Request(engine.Read, "bank/keys/later", new(conclavev1.Nothing))); !fault.Is(err, fault.NotFound) {
		t.Errorf("a key to what the older archive does not have: %v", err)
	}
	s.Op(engine.Write, "sys/hold/confirm", "")
	if err := again(); !fault.Is(err, fault.Precondition) {
		t.Errorf("after the confirmation: %v", err)
	}
}

// The command knew only a fixed list of paths.
func TestRestoreNamesDeclaredWithdrawals(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	named := map[string]bool{
		"write identity/entity/merge": true, "delete sys/audit-sinks/siem": true, "write sys/approval-requirements/secret/a": true, "write sys/unknown": true,
		"write sys/capabilities-self": false, "write sys/join-tokens": false, "write secret/data/b": false,
	}
	r := &snapshot.Request{Shares: old.Init.Shares}
	for request := range named {
		verb, path, _ := strings.Cut(request, " ")
		r.Changes = append(r.Changes, &conclavev1.SnapshotChange{Verb: verb, Path: path})
	}
	notes := strings.Join(scenario.New(t).Unseal().MustRestore(r, old.Snapshot()).Notes, "\n")
	for _, c := range r.Changes {
		if strings.Contains(notes, c.Path) != named[c.Verb+" "+c.Path] {
			t.Errorf("%s %s is classified wrongly:\n%s", c.Verb, c.Path, notes)
		}
	}
}
