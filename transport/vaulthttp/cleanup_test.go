package vaulthttp_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// Clean-up that ran a second time failed. What may have left something standing must still fail.
func TestCleanUpIsRepeatable(t *testing.T) {
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	eventually(t, u, 200)
	for _, x := range []struct {
		want               int
		method, path, body string
	}{
		{204, "POST", "sys/auth/approle", `{"type": "approle"}`},
		{204, "POST", "auth/approle/role/app", `{}`},
		{204, "POST", "sys/mounts/db/main", `{"type": "database"}`},
		{200, "POST", "sys/namespaces/team", `{}`},
		{200, "POST", "sys/namespaces-lock/team", `{}`},

		{204, "POST", "auth/token/revoke-accessor", `{"accessor": "gone"}`},
		{204, "POST", "auth/approle/role/app/secret-id/destroy", `{"secret_id": "gone"}`},
		{204, "DELETE", "auth/approle/role/app/secret-id/destroy?secret_id=gone", ``},
		{204, "POST", "auth/approle/role/app/secret-id-accessor/destroy", `{"secret_id_accessor": "gone"}`},
		{204, "POST", "identity/entity/batch-delete", `{"entity_ids": "gone"}`},
		{204, "PUT", "sys/leases/revoke", `{"lease_id": "db/main/creds/app/gone"}`},
		{204, "PUT", "sys/leases/revoke-prefix/gone/creds", ``},
		{204, "PUT", "sys/leases/revoke-force/gone/creds", ``},
		{204, "PUT", "sys/leases/revoke-prefix/auth/gone", ``},

		{400, "POST", "auth/approle/role/app/secret-id/destroy", `{"secret_id_accessor": "x"}`},
		{400, "POST", "auth/approle/role/mistyped/secret-id/destroy", `{"secret_id": "x"}`},
		{403, "PUT", "sys/leases/revoke", `{"lease_id": "team/db/creds/app/x"}`},
		{400, "PUT", "sys/leases/revoke-prefix/db", ``},
		{400, "PUT", "sys/leases/revoke-prefix/team/db", ``},
		{400, "PUT", "sys/leases/revoke-prefix/auth", ``},
		{400, "PUT", "sys/leases/revoke-prefix/auth/approle/login", ``},
	} {
		if status, answer := u.do(x.method, x.path, x.body); status != x.want && (x.want != 200 || status != 204) {
			t.Errorf("%s %s answers %d %v, want %d", x.method, x.path, status, answer, x.want)
		}
	}
}
