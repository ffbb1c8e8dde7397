package vaulthttp_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// The exchanges follow Vault's documentation. Its clients send more fields, and omit others.
func TestDefaultsOfClients(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	post := func(want int, path, body string) {
		t.Helper()
		if status, response := u.do("POST", path, body); status != want {
			t.Errorf("%s %s: %d %v, want %d", path, body, status, response, want)
		}
	}
	post(204, "sys/mounts/ssh", `{"type": "ssh"}`)
	post(204, "ssh/roles/r", `{"key_type": "ca", "allow_user_certificates": true, "key_bits": 1024, "admin_user": "root"}`)
	post(400, "identity/oidc/key/k", `{"algorithm": "ES256", "role": "other"}`)
	post(200, "sys/audit-hash/file", `{"input": "a"}`) // 0.4.0 required a device of that name

	post(204, "sys/auth/cert", `{"type": "cert"}`)
	post(204, "auth/cert/certs/r", fmt.Sprintf(`{"name": "r", "certificate": %q}`, testca.New(t, "ca").PEM()))
	if name := at(u.ok("GET", "auth/cert/certs/r", ""), "data.display_name"); name != "r" {
		t.Errorf("the display name is %q", name)
	}

	alias := fmt.Sprintf(`{"name": "a", "mount_accessor": %q, "canonical_id": ""}`, at(u.ok("GET", "sys/auth/cert", ""), "data.accessor"))
	for kind, field := range map[string]string{"entity": "data.aliases.0.name", "group": "data.alias.name"} {
		id := at(u.ok("POST", "identity/"+kind+"-alias", alias), "data.canonical_id")
		if owner := u.ok("GET", "identity/"+kind+"/name/"+kind+"_"+id, ""); at(owner, field) != "a" {
			t.Errorf("the new %s is %v", kind, owner)
		}
		post(400, "identity/"+kind+"/id/missing", `{}`)
	}
	post(204, "identity/entity-alias", alias)
	post(400, "identity/group-alias", alias)
	post(200, "identity/group", `{"name": "g"}`)
	post(204, "identity/group", `{"name": "g"}`)

	if issuer := at(u.ok("GET", "identity/oidc/.well-known/openid-configuration", ""), "issuer"); !strings.HasPrefix(issuer, "https://") {
		t.Errorf("the default issuer is %q", issuer)
	}
	if status, _ := u.do("GET", "identity/oidc/plugins/.well-known/openid-configuration", ""); status != 400 {
		t.Errorf("federation has a default issuer: %d", status)
	}
}
