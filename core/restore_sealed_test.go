package core_test

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// successor restores a snapshot of the cluster into a new one, and confirms it.
func (s *stage) successor(id string, changes ...*conclavev1.SnapshotChange) *stage {
	s.Helper()
	next := setUpCluster(s.TB, id).unseal()
	if out := next.mustRestore(&snapshot.Request{Shares: s.init.Shares, Changes: changes}, s.archive()); len(out.Left) > 0 {
		s.Errorf("the restore leaves out %q", out.Left)
	}
	next.op(engine.Write, "sys/hold/confirm", "")
	next.clearLost()
	return next
}

// clearLost removes the records that the leader takes for those of deleted namespaces.
func (s *stage) clearLost() {
	s.commitDirectly(func(tx *state.Tx) error { tx.Drop(tx.View.Lost(state.Piece)); return nil })
}

// Sealed namespaces lie in each other, and each is unsealed in another successor of the cluster.
func TestSealedNamespacesSurviveSeveralRestores(t *testing.T) {
	t.Parallel()
	first := setUpCluster(t, "first").unseal()
	team := first.tenant("team")
	team.tenant("open")
	team.tenant("api").tenant("inner")
	team.policy("reader", `path "secret/*" { capabilities = ["read"] }`)
	team.token(&conclavev1.CreateTokenRequest{Policies: []string{"reader"}})
	opensTeam, opensAPI := first.shares("team"), team.shares("api")
	team.seal("api")
	first.seal("team")

	third := first.successor("second").successor("third")
	third.in("team").refuses(fault.Sealed)
	third.unsealWith("team", opensTeam)
	third.clearLost()
	third.in("team").holds("of team")
	third.in("team/open").holds("of team/open")
	third.in("team/api").refuses(fault.Sealed)
	third.in("team").op(engine.Read, "sys/policies/acl/reader", "")
	if v, _ := third.core.Host().View(); v != nil {
		for in := range v.Namespaces() {
			if in.Namespace() != "" && in.Count("core/tokens/") > 0 {
				t.Error("a token of the sealed namespace was restored")
			}
		}
	}
	third.seal("team")

	last := third.successor("last")
	last.unsealWith("team", opensTeam)
	last.clearLost()
	last.in("team").unsealWith("api", opensAPI)
	last.clearLost()
	for _, path := range []string{"team", "team/open", "team/api", "team/api/inner"} {
		last.in(path).holds("of " + path)
	}
	for _, r := range last.node.fsm.State().Scan("") {
		if _, parked := state.Unpark(r.Value); parked {
			t.Fatal("parked records remain after the last unseal")
		}
	}
}

func TestInterruptedUnsealOfARestoredNamespace(t *testing.T) {
	t.Parallel()
	old := setUpCluster(t, "oldcluster").unseal()
	old.tenant("team")
	shares := old.shares("team")
	old.seal("team")
	s := old.successor("second")
	_, _ = s.share("team", shares[0])
	s.breakOff(1) // after the records, before the key
	if _, err := s.share("team", shares[1]); err == nil {
		t.Fatal("the unseal was not interrupted")
	}
	s.node.down = nil
	s.clearLost()
	s.in("team").refuses(fault.Sealed)
	for _, at := range []*stage{s.successor("third"), s} {
		at.unsealWith("team", shares)
		at.in("team").holds("of team")
	}
}

func TestRestoredKeySharesCanBeReplaced(t *testing.T) {
	t.Parallel()
	old := setUpCluster(t, "oldcluster").unseal()
	old.tenant("team")
	shares := old.shares("team")
	s := old.successor("second")
	team := s.in("team")
	id := team.rekey(&conclavev1.StartRekeyRequest{SecretShares: 2, SecretThreshold: 2, RequireVerification: true})
	_, _ = team.agree([]byte(shares[0]), id)
	made, err := team.agree([]byte(shares[1]), id)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	for _, share := range made.Keys {
		if _, err := team.holder("sys/rekey/verify", []byte(share), made.VerificationNonce); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	s.seal("team")
	s.unsealWith("team", made.Keys)
	team.holds("of team")
}

func TestSealedNamespaceThatChangedLaterIsLocked(t *testing.T) {
	t.Parallel()
	old := setUpCluster(t, "oldcluster").unseal()
	old.tenant("team")
	shares := old.shares("team")
	old.seal("team")
	s := old.successor("second", &conclavev1.SnapshotChange{Namespace: "team", Verb: "delete", Path: "auth/userpass/users/eve"})
	s.unsealWith("team", shares)
	if _, err := s.in("team").get("k"); err == nil || !strings.Contains(err.Error(), "locked") {
		t.Errorf("the namespace serves with permissions that were revoked: %v", err)
	}
}

func TestOwnRestoreOfANamespaceThatWasSealed(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	team := s.tenant("team")
	shares := s.shares("team")
	s.seal("team")
	file := s.archive()
	if _, err := s.restoring(&snapshot.Request{OnlyNamespace: "team"}, file); !fault.Is(err, fault.Precondition) {
		t.Errorf("without its key holders: %v", err)
	}
	s.unsealWith("team", shares)
	for _, r := range []*snapshot.Request{{OnlyNamespace: "team"}, {Namespace: "team", Secret: "secret/k"}} {
		team.op(engine.Delete, "secret/metadata/k", "")
		s.mustRestore(r, file)
		team.holds("of team")
	}
}
