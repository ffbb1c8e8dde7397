package scenarios_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// A rekey without verification replaced the shares before its response had arrived.
func TestRekeyRequiresVerification(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	s.NamespaceShares("team")
	for _, in := range []*scenario.Stage{s, team} {
		_, err := in.Do(in.Request(engine.Write, "sys/rekey/init", new(conclavev1.StartRekeyRequest)))
		if !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "require_verification=true (-verify") {
			t.Errorf("in the namespace %q: %v", in.Namespace, err)
		}
	}
	s.CommitDirectly(func(tx *state.Tx) error {
		started := &peerv1.CeremonyRecord{Id: "of-0.7.0", Shares: 3, Threshold: 2}
		return state.Write(tx, "core/ceremonies/rekey", started, s.Node.Now().Unix()+60)
	})
	if _, err := s.AgreeToRekey(s.Init.Shares[0], "of-0.7.0"); !fault.Is(err, fault.Precondition) {
		t.Errorf("a share for a rekey that 0.7.0 has started without verification: %v", err)
	}
}

// rekeyUnverified leaves what a rekey without verification left in 0.7.0, and returns its shares.
func rekeyUnverified(s *scenario.Stage, shares [][]byte) (next [][]byte) {
	s.Helper()
	v, _ := state.From(s.Node.FSM.State())
	authorizing, _ := v.Open(state.OpenParams)
	params, err := seal.ParseParams(authorizing)
	if err != nil {
		s.Fatal(err)
	}
	if _, err := seal.Verify(state.Cluster(v.State()), params, secret.Copy(shares[0])); err != nil {
		stored, _ := v.Open(state.OpenRekey)
		before := new(peerv1.UnconfirmedRekey)
		if err := proto.Unmarshal(stored, before); err != nil {
			s.Fatal(err)
		}
		authorizing = before.FormerParams
	}
	next = s.Rekey(shares)
	s.CommitDirectly(func(tx *state.Tx) error {
		b, err := proto.Marshal(&peerv1.UnconfirmedRekey{Generation: params.Generation + 1, FormerParams: authorizing})
		tx.PutOpen(state.OpenRekey, b)
		return err
	})
	return next
}

// The new shares of a rekey without verification were in one response only. If it was lost, nobody
// could rekey again, and the next restart ended the cluster.
func TestLostRekeyResponseDoesNotCostTheCluster(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Run()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "kept"))
	old := s.Init.Shares
	rekeyUnverified(s, old)
	rekeyUnverified(s, old) // lost again
	shares := rekeyUnverified(s, old)
	if err := reopen(s, string(old[0])); !fault.Is(err, fault.Invalid) {
		t.Errorf("an old share for unsealing: %v", err)
	}
	if err := reopen(s, string(shares[0]), string(shares[2])); err != nil {
		t.Fatal(err)
	}
	if v, err := s.Get("app"); err != nil || v != "kept" {
		t.Errorf("the secret is %q, %v", v, err)
	}
}

func mayRekey(s *scenario.Stage, share []byte) bool {
	s.Helper()
	_, err := s.AgreeToRekey(share, s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 3, SecretThreshold: 2}))
	if err != nil && !strings.Contains(err.Error(), "replaced") {
		s.Fatal(err)
	}
	s.Op(engine.Delete, "sys/rekey/init", "")
	return err == nil
}

func TestLostRekeyResponseDoesNotCostANamespace(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	var old [][]byte
	for _, share := range s.NamespaceShares("team") {
		old = append(old, []byte(share))
	}
	changeHolders := func(change func(*peerv1.NamespaceSealRecord)) {
		s.CommitDirectly(func(tx *state.Tx) error {
			record, err := state.Read(tx, state.NamespacesPrefix+"team", new(peerv1.NamespaceRecord))
			if err != nil {
				return err
			}
			holders, err := state.Read(tx, state.SealsPrefix+record.Id, new(peerv1.NamespaceSealRecord))
			if err != nil {
				return err
			}
			change(holders)
			return state.Write(tx, state.SealsPrefix+record.Id, holders, 0)
		})
	}
	left := &peerv1.UnconfirmedRekey{Generation: 2} // by 0.7.0
	changeHolders(func(r *peerv1.NamespaceSealRecord) { left.FormerParams = r.Params })
	team.Rekey(old)
	changeHolders(func(r *peerv1.NamespaceSealRecord) { r.Rekey = left })

	_, err := s.Do(s.Request(engine.Write, "sys/namespaces-seal/team", &conclavev1.EndNamespaceRequest{Force: true}))
	if !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "rekey verify --namespace") {
		t.Fatalf("sealing before the new shares are confirmed: %v", err)
	}
	team.Rekey(old)
	if mayRekey(team, old[0]) {
		t.Error("an old share authorizes a rekey after the new ones are confirmed")
	}
	s.SealNamespace("team")
}
