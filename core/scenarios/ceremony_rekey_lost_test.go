package scenarios_test

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The new shares of a rekey without verification were in one response only. If it was lost, nobody
// could rekey again, and the next restart ended the cluster.
func TestLostRekeyResponseDoesNotCostTheCluster(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Run()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "kept"))
	old := s.Init.Shares
	s.Rekey(old)
	s.Rekey(old) // lost again
	shares := s.Rekey(old)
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
	s.Op(engine.Write, "sys/namespaces/team", "")
	var old [][]byte
	for _, share := range s.Must(engine.Write, "sys/namespaces-shares/team", &conclavev1.ShareNamespaceRequest{Shares: 3, Threshold: 2}).(*conclavev1.NamespaceShares).Shares {
		old = append(old, []byte(share))
	}
	s.Namespace = "team"
	s.Rekey(old)
	for _, share := range s.Rekey(old)[:2] {
		if _, err := s.SubmitShare("sys/rekey/verify", share, "generation-3"); err != nil {
			t.Fatal(err)
		}
	}
	if mayRekey(s, old[0]) {
		t.Error("an old share authorizes a rekey after the new ones are confirmed")
	}
}
