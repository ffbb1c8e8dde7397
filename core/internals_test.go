package core_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// severed is a node that does not lead any more and reaches nobody.
type severed struct {
	*scenario.Node
	asked chan struct{}
}

func (*severed) IsLeader() bool { return false }

func (n *severed) View(ctx context.Context) (*fsm.State, time.Time, error) {
	select {
	case n.asked <- struct{}{}:
	case <-ctx.Done():
	}
	return nil, time.Time{}, fault.New(fault.Unavailable, "nobody answers")
}

// A leader that was cut off right after an archive never heard that the others had noted its end,
// and deleted what they take for the newest archive.
func TestSeveredNodeKeepsItsArchive(t *testing.T) {
	t.Parallel()
	s, directory := scenario.New(t).Unseal(), t.TempDir()
	s.ScheduleSnapshots(directory, 1)
	s.RunJobsAfter(0, s.HasSnapshotFiles(directory, 1, 0))
	name := s.ScheduledSnapshots()[0].Name
	v, err := state.Unsealed(s.Node.FSM.State())
	if err != nil {
		t.Fatal(err)
	}
	tx := v.Begin(true)
	r, err := state.Read(tx, "core/backup", new(peerv1.BackupRecord))
	if err != nil {
		t.Fatal(err)
	}
	r.Archives[0].Size = 0
	if err := state.Write(tx, "core/backup", r, 0); err != nil {
		t.Fatal(err)
	}
	if verdict, err := s.Node.Propose(t.Context(), tx.Txn()); err != nil || !verdict.Committed() {
		t.Fatal(err)
	}
	n := &severed{s.Node, make(chan struct{})}
	s.Core.Join(n)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.Core.RunBackups(ctx)
	}()
	for range 2 { // the second time it is through with the first
		select {
		case <-n.asked:
		case <-time.After(time.Minute):
			t.Error("it asks nobody what became of the archive")
		}
	}
	cancel()
	<-ended
	if _, err := os.Stat(filepath.Join(directory, name)); err != nil {
		t.Error(err)
	}
}

// What the first release has stored stays what it is, and where two entities turn out to have one
// name, the disabled one counts for both: for the tokens that there are as well.
func TestSpellingsOfTheFirstRelease(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	released := func(name string) string {
		id, err := s.Core.Released("auth/robots", name)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	one, two := released("ann@example.com"), released("Ann@example.com")
	ids, tokens := map[string]string{"ann@example.com": one, "Ann@example.com": two}, map[string]string{}
	for name, want := range ids {
		token, id := s.Login("robots", fmt.Sprintf(`{"name": %q, "policies": "dev"}`, name))
		if tokens[name] = token; id != want || !s.CanRead(token, "dev/x") {
			t.Errorf("%s is %s, not %s any more", name, id, want)
		}
	}
	late := released("ANN@example.com") // by a leader of that release, while the cluster is upgraded
	s.Op(engine.Write, "identity/entity/id/"+late, `{"disabled": true}`)
	for name, token := range tokens {
		if s.CanRead(token, "dev/x") {
			t.Errorf("the token of %s works, and ANN@example.com is disabled", name)
		}
		if _, err := s.TryLogin("robots", fmt.Sprintf(`{"name": %q}`, name)); !fault.Is(err, fault.Denied) {
			t.Errorf("%s logs in: %v", name, err)
		}
	}
	for path, want := range map[string]int{"entity/id": 3, "entity/name": 3, "entity/id/" + one: 2} {
		verb := engine.List
		if strings.HasSuffix(path, one) {
			verb = engine.Read
		}
		results, _, err := s.Core.Do(t.Context(), s.Request(verb, "identity/"+path, &conclavev1.CallRequest{}))
		if err != nil || len(results[0].Warnings) != want || !strings.Contains(results[0].Warnings[0], one) {
			t.Errorf("%s does not tell of the %d pairs: %q, %v", path, want, results, err)
		}
	}
	s.Op(engine.Write, "identity/entity/id/"+late, `{"disabled": false}`)
	if !s.CanRead(tokens["ann@example.com"], "dev/x") {
		t.Error("all are enabled, and a token does not work")
	}
}

// One mark told of the last change in any namespace. So a change of a group, policy or mount in one
// made all others work out their groups and callers anew, before anybody there was answered.
func TestNamespacesLeaveEachOtherAlone(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	team := s.NewNamespace("team")
	s.Op(engine.Write, "identity/group/name/all", `{"policies": "dev"}`)
	token, _ := s.Login("staff", `{"name": "alice", "policies": "dev"}`)
	s.CanRead(token, "dev/x")
	groups, alice := s.Core.Known("", token)

	team.Op(engine.Write, "identity/group/name/x", `{"metadata": {"n": "1"}}`)
	team.Policy("x", `path "x" { capabilities = ["read"] }`)
	team.Op(engine.Write, "sys/auth/robots", `{"type": "robots"}`)
	if g, a := s.Core.Known("", token); g != groups || a != alice {
		t.Errorf("a change in another namespace: groups are worked out anew: %v, callers: %v", g != groups, a != alice)
	}
	s.Op(engine.Write, "identity/group/name/all", `{"metadata": {"n": "1"}}`)
	if g, a := s.Core.Known("", token); g == groups || a == alice {
		t.Error("a change in the same namespace goes unnoticed")
	}
}

// Vault's documentation writes the path of a quota in several ways. Those with a slash in front
// were refused, and those with a star at the end limited nothing.
func TestPathsOfQuotas(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "v"))
	n := 0
	for path, want := range map[string]string{
		"secret": "secret", "secret/": "secret", "/secret/data/": "secret/data", "secret/data/app/*": "secret/data/app", "secret/data/app/db": "secret/data/app/db", "*": "",
	} {
		n++
		quota := fmt.Sprint("sys/quotas/rate-limit/q", n) // which has a budget of its own
		s.Op(engine.Write, quota, `{"path": "`+path+`", "rate": 2, "interval": "1h"}`)
		if n := scenario.CountAdmitted(t, 3, func() error { _, err := s.Get("app/db"); return err }); n != 2 {
			t.Errorf("%s: %d of 3 requests have passed, not 2", path, n)
		}
		if got := s.Op(engine.Read, quota, "").Text("path"); got != want {
			t.Errorf("%s has become %q, not %q", path, got, want)
		}
		s.Op(engine.Delete, quota, "")
	}
	// The first release has stored the star.
	if err := s.Core.ReleasedQuota(&conclavev1.RateLimitQuota{Name: "old", Path: "secret/data/app/*", Rate: 2, Interval: 3600, GroupBy: "none"}); err != nil {
		t.Fatal(err)
	}
	if n := scenario.CountAdmitted(t, 3, func() error { _, err := s.Get("app/db"); return err }); n != 2 {
		t.Errorf("a stored quota: %d of 3 requests have passed, not 2", n)
	}
}

func TestReadersGoWithTheirSecret(t *testing.T) {
	t.Parallel()
	s := scenario.NewWorkload(t).Stage
	if _, err := s.Get("app/db"); err != nil {
		t.Fatal(err)
	}
	s.ExpectReaders("person first-operator 1")
	s.Must(engine.Delete, "secret/metadata/app/db", new(conclavev1.PurgeRequest))
	if err := s.Core.Sweep(t.Context(), "readers"); err != nil {
		t.Fatal(err)
	}
	s.Advance(time.Second)
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "another"))
	s.ExpectReaders()
	if _, err := s.Get("app/db"); err != nil { // it begins with version 1 again
		t.Fatal(err)
	}
	s.ExpectReaders("person first-operator 1")
}

// Tokens are never compared with each other, which would take the longer the more of a guess is
// right: they are looked up by a keyed hash, and those of a token and of one that is nearly the
// same have nothing in common.
func TestNearlyRightTokenIsNoNearer(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for range 20 {
		token := s.Token(new(conclavev1.CreateTokenRequest))
		for i := range token.Token {
			guess := []byte(token.Token)
			guess[i] ^= 1
			if id := s.Core.AccessorOf(string(guess)); strings.HasPrefix(id, token.Accessor[:8]) { // by chance once in four billion
				t.Errorf("a guess that is wrong at %d is looked up beside the token: %s, %s", i, id, token.Accessor)
			}
		}
		if s.Core.AccessorOf(token.Token) != token.Accessor {
			t.Fatal("a token is looked up in another way")
		}
	}
}

func TestTokenOfAChildNamespaceEndsWithItsParent(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		path  string
		lives bool
	}{
		"revoked":          {"auth/token/revoke", false},
		"ended by a mark":  {"sys/leases/revoke-prefix/auth/staff", false},
		"letting go of it": {"auth/token/revoke-orphan", true},
	} {
		t.Run(name, func(t *testing.T) {
			s := scenario.NewWithPeople(t)
			s.Op(engine.Write, "sys/namespaces/a", `{}`)
			s.Op(engine.Write, "a/sys/namespaces/b", `{}`)
			s.Op(engine.Write, "a/b/sys/policies/acl/maker", `{"policy": "path \"auth/token/create\" { capabilities = [\"update\"] }"}`)
			s.Policy("admin", `path "a/b/auth/token/create" { capabilities = ["update", "sudo"] }`)
			parent, _ := s.Login("staff", `{"name": "ann", "policies": ["admin"]}`)
			child := s.IssueToken(parent, "a/b/auth/token/create", `{"policies": ["maker"]}`)
			all := []string{child, s.IssueToken(child, "a/b/auth/token/create", `{}`), s.IssueToken(child, "a/b/auth/token/create", `{"type": "batch"}`)}
			for _, token := range all {
				if got := s.LookupSelf(token); got.GetNamespacePath() != "a/b/" || got.Orphan || got.EntityId != "" {
					t.Fatalf("it is described as %v", got)
				}
			}
			input := fmt.Sprintf(`{"token": %q}`, parent)
			if strings.HasPrefix(x.path, "sys/") {
				input = ""
			}
			s.Op(engine.Write, x.path, input)
			for range 2 { // before and after records are swept
				for i, token := range all {
					if lives := s.LookupSelf(token) != nil; lives != x.lives {
						t.Errorf("token %d lives: %v", i, lives)
					}
				}
				if err := s.Core.Sweep(t.Context(), "tokens"); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestTokensAreRevokedByPathSuffix(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	var tokens []string
	for _, suffix := range []string{"rev-1", "rev-2"} {
		s.Op(engine.Write, "auth/token/roles/web", `{"allowed_policies": "web", "path_suffix": "`+suffix+`"}`)
		tokens = append(tokens, s.IssueToken("", "auth/token/create/web", `{}`), s.IssueToken("", "auth/token/create/web", `{"type": "batch"}`))
	}
	if _, err := s.As("", engine.Write, "auth/token/roles/web", `{"path_suffix": "a..b"}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("a suffix with two dots: %v", err)
	}
	s.Op(engine.Write, "sys/leases/revoke-prefix/auth/token/create/web/rev-1", "")
	s.ExpectTokens(false, tokens[:2]...)
	if err := s.Core.Sweep(t.Context(), "tokens"); err != nil {
		t.Fatal(err)
	}
	s.ExpectTokens(true, tokens[2:]...)
	s.Op(engine.Write, "sys/leases/revoke-prefix/auth/token/create/web", "")
	s.ExpectTokens(false, tokens...)
}
