package core_test

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The new shares of a rekey without verification were in one response only. If it was lost, nobody
// could rekey again, and the next restart ended the cluster.
func TestLostRekeyResponseDoesNotCostTheCluster(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.Run()
	s.must(engine.Write, "secret/data/app", put("app", "kept"))
	old := s.init.Shares
	s.rekeyBy(old)
	s.rekeyBy(old) // lost again
	shares := s.rekeyBy(old)
	if err := s.reopen(string(old[0])); !fault.Is(err, fault.Invalid) {
		t.Errorf("an old share for unsealing: %v", err)
	}
	if err := s.reopen(string(shares[0]), string(shares[2])); err != nil {
		t.Fatal(err)
	}
	if v, err := s.get("app"); err != nil || v != "kept" {
		t.Errorf("the secret is %q, %v", v, err)
	}
}

func (s *stage) mayRekey(share []byte) bool {
	s.Helper()
	_, err := s.agree(share, s.rekey(&conclavev1.StartRekeyRequest{SecretShares: 3, SecretThreshold: 2}))
	if err != nil && !strings.Contains(err.Error(), "replaced") {
		s.Fatal(err)
	}
	s.op(engine.Delete, "sys/rekey/init", "")
	return err == nil
}

func TestLostRekeyResponseDoesNotCostANamespace(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.op(engine.Write, "sys/namespaces/team", "")
	var old [][]byte
	for _, share := range s.must(engine.Write, "sys/namespaces-shares/team", &conclavev1.ShareNamespaceRequest{Shares: 3, Threshold: 2}).(*conclavev1.NamespaceShares).Shares {
		old = append(old, []byte(share))
	}
	s.Namespace = "team"
	s.rekeyBy(old)
	for _, share := range s.rekeyBy(old)[:2] {
		if _, err := s.holder("sys/rekey/verify", share, "generation-3"); err != nil {
			t.Fatal(err)
		}
	}
	if s.mayRekey(old[0]) {
		t.Error("an old share authorizes a rekey after the new ones are confirmed")
	}
}
