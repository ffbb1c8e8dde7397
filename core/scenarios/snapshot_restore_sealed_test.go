package scenarios_test

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Sealed namespaces lie in each other, and each is unsealed in another successor of the cluster.
func TestSealedNamespacesSurviveSeveralRestores(t *testing.T) {
	t.Parallel()
	first := scenario.NewWithID(t, "first").Unseal()
	team := first.NewNamespace("team")
	team.NewNamespace("open")
	team.NewNamespace("api").NewNamespace("inner")
	team.Policy("reader", `path "secret/*" { capabilities = ["read"] }`)
	team.Token(&conclavev1.CreateTokenRequest{Policies: []string{"reader"}})
	opensTeam, opensAPI := first.NamespaceShares("team"), team.NamespaceShares("api")
	team.SealNamespace("api")
	first.SealNamespace("team")

	third := first.Successor("second").Successor("third")
	third.In("team").ExpectReadError(fault.Sealed)
	unsealWith(third, "team", opensTeam)
	third.ClearLost()
	third.In("team").ExpectValue("of team")
	third.In("team/open").ExpectValue("of team/open")
	third.In("team/api").ExpectReadError(fault.Sealed)
	third.In("team").Op(engine.Read, "sys/policies/acl/reader", "")
	if v, _ := third.Services.Host.View(); v != nil {
		for in := range v.Namespaces() {
			if in.Namespace() != "" && in.Count("core/tokens/") > 0 {
				t.Error("a token of the sealed namespace was restored")
			}
		}
	}
	third.SealNamespace("team")

	last := third.Successor("last")
	unsealWith(last, "team", opensTeam)
	last.ClearLost()
	unsealWith(last.In("team"), "api", opensAPI)
	last.ClearLost()
	for _, path := range []string{"team", "team/open", "team/api", "team/api/inner"} {
		last.In(path).ExpectValue("of " + path)
	}
	for _, r := range last.Node.FSM.State().Scan("") {
		if _, parked := state.Unpark(r.Value); parked {
			t.Fatal("parked records remain after the last unseal")
		}
	}
}

func TestInterruptedUnsealOfARestoredNamespace(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	old.NewNamespace("team")
	shares := old.NamespaceShares("team")
	old.SealNamespace("team")
	s := old.Successor("second")
	_, _ = s.UnsealNamespace("team", shares[0])
	breakOff(s, 1) // after the records, before the key
	if _, err := s.UnsealNamespace("team", shares[1]); err == nil {
		t.Fatal("the unseal was not interrupted")
	}
	s.Node.CommitErr = nil
	s.ClearLost()
	s.In("team").ExpectReadError(fault.Sealed)
	for _, at := range []*scenario.Stage{s.Successor("third"), s} {
		unsealWith(at, "team", shares)
		at.In("team").ExpectValue("of team")
	}
}

func TestRestoredKeySharesCanBeReplaced(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	old.NewNamespace("team")
	shares := old.NamespaceShares("team")
	s := old.Successor("second")
	team := s.In("team")
	id := team.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 2, SecretThreshold: 2})
	_, _ = team.AgreeToRekey([]byte(shares[0]), id)
	made, err := team.AgreeToRekey([]byte(shares[1]), id)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	for _, share := range made.Keys {
		if _, err := team.SubmitShare("sys/rekey/verify", []byte(share), made.VerificationNonce); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	s.SealNamespace("team")
	unsealWith(s, "team", made.Keys)
	team.ExpectValue("of team")
}

func TestSealedNamespaceThatChangedLaterIsLocked(t *testing.T) {
	t.Parallel()
	old := scenario.NewWithID(t, "oldcluster").Unseal()
	old.NewNamespace("team")
	shares := old.NamespaceShares("team")
	old.SealNamespace("team")
	s := old.Successor("second", &conclavev1.SnapshotChange{Namespace: "team", Verb: "delete", Path: "auth/userpass/users/eve"})
	unsealWith(s, "team", shares)
	if _, err := s.In("team").Get("k"); err == nil || !strings.Contains(err.Error(), "locked") {
		t.Errorf("the namespace serves with permissions that were revoked: %v", err)
	}
}

func TestOwnRestoreOfANamespaceThatWasSealed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	shares := s.NamespaceShares("team")
	s.SealNamespace("team")
	file := s.Snapshot()
	if _, err := s.RestoreWith(&snapshot.Request{Namespace: "team"}, file); !fault.Is(err, fault.Precondition) {
		t.Errorf("without its key holders: %v", err)
	}
	unsealWith(s, "team", shares)
	for _, r := range []*snapshot.Request{{Namespace: "team"}, {Namespace: "team", Secret: "secret/k"}} {
		team.Op(engine.Delete, "secret/metadata/k", "")
		s.MustRestore(r, file)
		team.ExpectValue("of team")
	}
}
