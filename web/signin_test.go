//go:build linux

package web_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

func TestLDAPSignInWithASecondFactor(t *testing.T) {
	t.Parallel()
	directory, w := ldaptest.OpenLDAP(t), newWorld(t, 1)
	directory.AddUser("ann", w.password)
	w.write("sys/auth/ldap", fields{"type": "ldap"})
	w.write("auth/ldap/config", directory.AuthConfig())
	method := w.write("identity/mfa/method/totp", fields{"issuer": "test", "enable_self_enrollment": true})["method_id"]
	w.write("identity/mfa/login-enforcement/all", fields{"mfa_method_ids": []any{method}, "auth_method_types": []string{"ldap"}})

	v := w.visitor(w.console(0))
	page := v.get("access").follow("LDAP").submit("Sign in", "username", "ann", "password", w.password).submit("Set one up")
	v.get("access").shows("Sign in")
	page.submit("Verify", "code0", "wrong").shows("Second factor")
	page.submit("Verify", "code0", passcodeFor(t, firstCode(page))).shows("Check a permission", "ann")
}

func TestSingleSignOn(t *testing.T) {
	t.Parallel()
	needChromium(t)
	w, provider := newWorld(t, 1), testidp.New(t)
	provider.Person = fields{"sub": "ann"}
	w.write("sys/auth/company", fields{"type": "oidc", "config": fields{"listing_visibility": "unauth"}})
	w.write("auth/company/config", fields{
		"oidc_discovery_url": provider.URL, "oidc_client_id": provider.Client, "oidc_client_secret": provider.Secret, "allow_loopback": true, "default_role": "staff",
	})
	w.write("auth/company/role/staff", fields{"user_claim": "sub", "allowed_redirect_uris": w.console(0) + "oidc/callback"})
	b := w.browser(provider.URL).open(w.console(0) + "access").click("Continue to your identity provider").sees("Check a permission").sees("ann")
	b.open(provider.URL + "/none").open(w.console(0) + "rotation").sees("Calendar") // a link on another site keeps the session

	started := w.visitor(w.console(0)).get("sign-in").submit("Continue to your identity provider")
	w.visitor(w.console(0)).get(attribute(started.control("a", "Continue"), "href")).shows("not started in this browser")

	// A role from Vault allows only the URI of Vault's UI.
	w.write("auth/company/role/staff", fields{"user_claim": "sub", "allowed_redirect_uris": w.console(0) + "vault/auth/company/oidc/callback"})
	b.open(w.console(0) + "sign-in?next=access").click("Continue to your identity provider").sees("Check a permission")
}
