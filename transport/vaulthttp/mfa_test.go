package vaulthttp_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/otp/otptest"
)

// Each request goes to the next node, so followers forward the header and both phases.
func TestMFAAcrossNodes(t *testing.T) {
	t.Parallel()
	const login, password, team = "auth/userpass/login/ann", `{"password": "violet sofa in the rain"}`, "X-Vault-Namespace: team"
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	u.succeeds("POST", "sys/namespaces/team", nil)
	post := func(want int, path, body string, headers ...string) map[string]any {
		t.Helper()
		status, response := u.do("POST", path, body, append(headers, team)...)
		if status != want {
			t.Fatalf("%s: %d %v, want %d", path, status, response, want)
		}
		return response
	}
	post(204, "sys/auth/userpass", `{"type": "userpass"}`)
	post(204, "auth/userpass/users/ann", password)
	entity := at(post(200, login, password), "auth.entity_id")
	method := at(post(200, "identity/mfa/method/totp", `{"issuer": "Example", "period": "1h"}`), "data.method_id")
	key := at(post(200, "identity/mfa/method/totp/admin-generate", fmt.Sprintf(`{"method_id": %q, "entity_id": %q}`, method, entity)), "data.url")
	post(204, "identity/mfa/login-enforcement/all", fmt.Sprintf(`{"mfa_method_ids": %q, "auth_method_types": "userpass"}`, method))

	request, code := at(post(200, login, password), "auth.mfa_requirement.mfa_request_id"), otptest.Code(t, key, time.Now())
	u.token = at(post(200, "sys/mfa/validate", fmt.Sprintf(`{"mfa_request_id": %q, "mfa_payload": {%q: [%q]}}`, request, method, code)), "auth.client_token")
	post(200, "auth/token/renew-self", "")
	for range u.nodes {
		post(403, login, password, "X-Vault-MFA: "+method+":"+code)
	}
}
