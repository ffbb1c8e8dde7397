package govern_test

import (
	"fmt"
	"path"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
)

func TestIndexNoticesChangesOutsideOfACredential(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, pki.Engine(), ssh.Engine()).Unseal()
	s.MountPKI()
	for at, kind := range map[string]string{"old": "kv-v1", "ssh": "ssh", "transit": "transit", "lower": "pki", "upper": "pki", "third": "pki"} {
		s.Write("sys/mounts/"+at, `{"type": %q}`, kind)
	}
	s.Write("old/a", `{"password": "a"}`)
	s.Write("sys/rotation/policies/moved", `{"path": "moved/*", "max_age": "9d"}`)
	s.Write("transit/keys/a", `{"auto_rotate_period": "100h"}`)
	s.Write("ssh/config/ca", `{"key_type": "ed25519"}`)
	s.Write("ssh/roles/web", sshRole, "")
	s.Write("ssh/issue/web", `{"key_type": "ed25519", "valid_principals": "ada"}`)
	s.Write("upper/root/generate/internal", `{"common_name": "Upper", "key_type": "ec", "ttl": "700h"}`)
	subordinate := func(at, issuer string) (serial string) {
		csr := s.Op(engine.Write, at+"/intermediate/generate/internal", fmt.Sprintf(`{"common_name": %q, "key_type": "ec"}`, at)).Text("csr")
		signed := s.Op(engine.Write, issuer+"/sign-intermediate", fmt.Sprintf(`{"csr": %q, "common_name": %q, "ttl": "600h"}`, csr, at))
		s.Write(at+"/intermediate/set-signed", `{"certificate": %q}`, signed.Text("certificate"))
		return signed.Text("serial_number")
	}
	lower := subordinate("lower", "pki/issuer/root")
	subordinate("third", "upper/root")
	s.Write("pki/issue/web", `{"common_name": "www.example.com"}`)

	hold := func(at string) {
		m, _ := s.Services.Mounts.Of(viewOf(s), at+"/any")
		s.CommitDirectly(func(tx *state.Tx) error {
			tx.Delete(path.Join("core/revocations", m.Prefix))
			return nil
		})
	}
	rows := func() (all []string) {
		for _, c := range s.Must(engine.Read, "sys/inventory", new(conclavev1.InventoryRequest)).(*conclavev1.Inventory).Credentials {
			all = append(all, c.String())
		}
		for _, c := range s.Must(engine.Read, "sys/search", new(conclavev1.FindRequest)).(*conclavev1.FindResponse).Credentials {
			all = append(all, c.String())
		}
		return all
	}
	for _, c := range []struct {
		what   string
		change func()
	}{
		{"an upgrade", func() { s.Write("sys/mounts/old/tune", `{"options": {"version": "2"}}`) }},
		{"a move", func() { s.Write("sys/remount", `{"from": "old", "to": "moved"}`) }},
		{"a hold of SSH revocations", func() { hold("ssh") }},
		{"a hold in a parent mount", func() { hold("pki") }},
		{"the deletion of a parent", func() { s.Op(engine.Delete, "upper/issuer/default", "") }},
		{"a revocation in a parent mount", func() { s.Write("pki/revoke", `{"serial_number": %q}`, lower) }},
		{"the revocation of a root", func() { s.Write("pki/issuer/root/revoke", `{}`) }},
	} {
		before := rows()
		c.change()
		updated := rows()
		s.Services.Inventory.Domain().Keep(func(string) bool { return false })
		if sameLines(t, "the index after "+c.what, updated, rows()); slices.Equal(before, updated) {
			t.Errorf("%s changes no row", c.what)
		}
	}
}
