//go:build linux

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
)

func TestLDAPGuides(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"access/ldap.md", "secrets/ldap.md"} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			d, password, ca := ldaptest.OpenLDAP(t), ldaptest.Password(), filepath.Join(t.TempDir(), "ca.pem")
			d.AddGroup("Developers", d.AddUser("alice", password))
			d.AddUser("billing", password)
			if err := os.WriteFile(ca, []byte(d.CA), 0o600); err != nil {
				t.Fatal(err)
			}
			runGuide(t, page, "", "ldaps://ldap.example.com", d.URL, "ldap-ca.pem", ca, "dc=com", "dc=test",
				" bindpass", " bindpass="+d.BindPassword, "username=alice", "username=alice <<<"+password)
		})
	}
}
