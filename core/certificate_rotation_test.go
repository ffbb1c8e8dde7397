package core_test

import (
	"fmt"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
)

// A resumed rotation certified the key of a revoked successor again, the switch selected the
// cross-signed certificate of a revoked root, and it accepted wider constraints.
func TestCARotationRejectsUnsafeSuccessors(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, pki.Engine()).Unseal()
	s.Op(engine.Write, "sys/mounts/pki", `{"type": "pki"}`)
	s.Op(engine.Write, "pki/root/generate/internal", `{"common_name": "Root", "issuer_name": "root", "key_type": "ec", "ttl": "700h"}`)
	certify := func(csr, constraint string) {
		signed := s.Op(engine.Write, "pki/issuer/root/sign-intermediate", fmt.Sprintf(`{"csr": %q, "ttl": "99h", %s}`, csr, constraint)).Text("certificate")
		s.Op(engine.Write, "pki/intermediate/set-signed", fmt.Sprintf(`{"certificate": %q}`, signed))
	}
	s.Op(engine.Write, "pki/config/issuers", `{"default": "root", "default_follows_latest_issuer": true}`)
	certify(s.Op(engine.Write, "pki/intermediate/generate/internal", `{"common_name": "Sub", "key_type": "ec"}`).Text("csr"), `"permitted_dns_domains": ["example.com"]`)
	rotation := "pki/issuer/" + s.Op(engine.Read, "pki/config/issuers", "").Text("default") + "/rotation"
	start := func() string {
		s.Op(engine.Write, rotation, "")
		return s.Op(engine.Read, rotation, "").Text("csr")
	}
	first := start()
	certify(first, `"excluded_dns_domains": ["example.org"]`)
	s.Rejects(engine.Write, rotation+"/switch", "", "name constraints")
	s.Op(engine.Write, rotation+"/switch", `{"force": true}`)
	s.Op(engine.Write, "pki/issuer/"+s.Op(engine.Read, rotation, "").Text("successor")+"/revoke", "")
	s.Rejects(engine.Write, rotation+"/retire", "", "has not been replaced")
	if second := start(); second == first || second == "" {
		t.Errorf("the CSR after the revocation: %q", second)
	}

	s.Op(engine.Write, "pki/issuer/root/rotation", "")
	s.Op(engine.Write, "pki/issuer/root-2/revoke", "")
	s.Rejects(engine.Write, "pki/issuer/root/rotation/switch", `{"force": true}`, "no successor")
}

func TestCARotationReplacesRevokedSuccessors(t *testing.T) {
	t.Parallel()
	for _, old := range []string{"root", "leaf"} {
		s := scenario.New(t, pki.Engine()).Unseal()
		s.MountPKI()
		s.Op(engine.Write, "pki/config/issuers", fmt.Sprintf(`{"default": %q}`, old))
		s.Op(engine.Write, "pki/roles/pinned", fmt.Sprintf(`{"issuer_ref": %q}`, old))
		rotation := "pki/issuer/" + old + "/rotation"
		start := func() string {
			s.Op(engine.Write, rotation, "")
			if old == "leaf" {
				signed := s.Op(engine.Write, "pki/issuer/root/sign-intermediate", fmt.Sprintf(`{"csr": %q, "ttl": "9h"}`, s.Op(engine.Read, rotation, "").Text("csr")))
				s.Op(engine.Write, "pki/intermediate/set-signed", fmt.Sprintf(`{"certificate": %q}`, signed.Text("certificate")))
			}
			return s.Op(engine.Read, rotation, "").Text("successor")
		}
		first := start()
		s.Op(engine.Write, rotation+"/switch", `{"force": true}`)
		if old == "root" {
			subMount(s, first, "")
		}
		s.Op(engine.Write, "pki/issuer/"+first+"/revoke", "")
		s.Op(engine.Write, "pki/issuer/"+start()+"/revoke", "")
		start()
		s.Op(engine.Delete, rotation, "")
		s.Op(engine.Delete, rotation, "")
		want := start()
		s.Op(engine.Write, rotation+"/switch", `{"force": true}`)
		for path, field := range map[string]string{"pki/issuer/default": "issuer_name", "pki/roles/pinned": "issuer_ref"} {
			if got := s.Op(engine.Read, path, "").Text(field); got != want {
				t.Errorf("%s has %s, want %s", path, got, want)
			}
		}
		if old == "root" {
			s.Op(engine.Write, "sub/issuer/default/rotation", "")
			if got := s.Op(engine.Read, "sub/issuer/default/rotation", "").Text("signer"); got != "pki/issuer/"+want {
				t.Errorf("the signer is %q", got)
			}
		}
	}
}
