package core_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// subMount adds the mount "sub" with an intermediate of an issuer of "pki", and returns its serial
// number.
func subMount(s *scenario.Stage, parent, alsoImported string) string {
	s.Op(engine.Write, "sys/mounts/sub", `{"type": "pki"}`)
	csr := s.Op(engine.Write, "sub/intermediate/generate/internal", `{"common_name": "Sub", "key_type": "ec"}`).Text("csr")
	signed := s.Op(engine.Write, "pki/issuer/"+parent+"/sign-intermediate", fmt.Sprintf(`{"csr": %q, "ttl": "9h"}`, csr))
	s.Op(engine.Write, "sub/intermediate/set-signed", fmt.Sprintf(`{"certificate": %q}`, signed.Text("certificate")+"\n"+alsoImported))
	s.Op(engine.Write, "sub/roles/web", `{"allow_any_name": true, "key_type": "ec", "ttl": "1h"}`)
	return signed.Text("serial_number")
}

// No job runs here, so the mount below has not copied the revocation.
func TestDeletingACAKeepsItsRevocationsInOtherMounts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		parent, revoked, deleted string
		hasRoot                  bool
	}{
		{"root", "", "issuer/root", false},
		{"root", "", "root", true},
		{"root", "root", "root", false},
		{"root", "root", "issuer/root", true},
		{"leaf", "root", "issuer/leaf", false},
		{"leaf", "leaf", "root", true},
	} {
		s := scenario.New(t, pki.Engine()).Unseal()
		root := s.MountPKI()
		if !c.hasRoot {
			root = ""
		}
		serial := subMount(s, c.parent, root)
		leaf := s.Op(engine.Write, "sub/issue/web", `{"common_name": "a"}`).Text("serial_number")
		if c.revoked == "" {
			s.Op(engine.Write, "pki/revoke", fmt.Sprintf(`{"serial_number": %q}`, serial))
		} else {
			s.Op(engine.Write, "pki/issuer/"+c.revoked+"/revoke", "")
		}
		s.Op(engine.Delete, "pki/"+c.deleted, "")
		s.Rejects(engine.Write, "sub/issue/web", `{"common_name": "b"}`, "revoked")
		s.Op(engine.Delete, "sub/root", "")
		if got := s.Op(engine.Read, "sub/cert/"+leaf, "").Text("status"); got != "revoked" {
			t.Errorf("%+v: the certificate is %s", c, got)
		}
	}
}

func TestRevokingAnIntermediateNamesTheCommandForItsParent(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, pki.Engine()).Unseal()
	serial := subMount(s, "root", s.MountPKI())
	if got := warningsOf(s, "sub/issuer/default/revoke", `{"reason": "ca_compromise"}`); !strings.Contains(got, "conclave write pki/revoke serial_number="+serial+" reason=ca_compromise") {
		t.Errorf("before: %q", got)
	}
	s.Op(engine.Write, "pki/revoke", fmt.Sprintf(`{"serial_number": %q}`, serial))
	if got := warningsOf(s, "sub/issuer/default/revoke", "{}"); strings.Contains(got, "CRL") {
		t.Errorf("afterward: %q", got)
	}
}

func TestLoginsSeeTheRevocationsOfAnIssuerDeletedWithoutATombstone(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, pki.Engine()).Unseal()
	trust(s, s.MountPKI())
	revoked, valid, issuer := s.IssueAs("", "issue/fast", "a"), s.IssueAs("", "issue/fast", "b"), leafIssuer(s)
	s.Op(engine.Write, "pki/revoke", fmt.Sprintf(`{"certificate": %q}`, pemOf(revoked)))
	s.Op(engine.Delete, "pki/root", "")
	s.CommitDirectly(func(tx *state.Tx) error { // the catalog as 0.3.0 leaves it
		for path := range tx.View.Scan("", "") {
			if mount, ok := strings.CutSuffix(path, engine.IssuerCatalog); ok {
				return engine.Store(tx.Below(mount), engine.IssuerCatalog, &conclavev1.PKICatalog{UnstoredRoles: []string{"fast"}})
			}
		}
		return fault.New(fault.NotFound, "no catalog")
	})
	if err := presents(s, revoked, issuer, true); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("revoked: %v", err)
	}

	s.Op(engine.Write, "sys/mounts/other", `{"type": "pki"}`)
	s.Op(engine.Write, "other/roles/fast", `{"no_store": true}`)
	s.Op(engine.Write, "other/config/ca", fmt.Sprintf(`{"pem_bundle": %q}`, pemOf(issuer)))
	s.Op(engine.Write, "other/revoke", fmt.Sprintf(`{"certificate": %q}`, pemOf(valid)))
	s.Op(engine.Delete, "other/root", "")
	if err := presents(s, valid, issuer, true); err != nil {
		t.Errorf("revoked only in a mount that never had the key: %v", err)
	}
}
