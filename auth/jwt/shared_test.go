package jwt

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// The issuers are only names in these tests. The keys are static, or come from loopback.
const github, fix = "https://token.actions.githubusercontent.com", "set its bound_subject, or repository"

func staticKeys(t *testing.T, idp *testidp.Provider) []string {
	key, _ := idp.Key()
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	return []string{string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))}
}

// A role with only an audience admitted every customer of the issuer.
func TestUnboundRoleOfASharedIssuerIsNotSaved(t *testing.T) {
	t.Parallel()
	idp := testidp.New(t)
	m := mount(t, idp, &conclavev1.JWTConfig{JwtValidationPubkeys: staticKeys(t, idp), BoundIssuer: github})
	role(t, m, &conclavev1.JWTRole{RoleType: "jwt", BoundAudiences: []string{"conclave"}, BoundSubject: "one"})
	for path, r := range map[string]*conclavev1.JWTRole{
		"role/jobs":   {RoleType: "jwt", UserClaim: "sub", BoundAudiences: []string{"conclave"}},
		"role/people": {UserClaim: "sub", AllowedRedirectUris: []string{"http://localhost:8250/oidc/callback"}},
		"role/app":    {Given: []string{"bound_subject"}},
	} {
		if _, err := m.Call(engine.Write, path, r); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), fix) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if _, err := login(m, idp.Sign(map[string]any{"iss": github, "sub": "one", "aud": "conclave"})); err != nil {
		t.Errorf("after a rejected update: %v", err)
	}
}

func TestUnboundRoleOfASharedIssuerAcceptsNoLogin(t *testing.T) {
	t.Parallel()
	idp := testidp.New(t)
	token := func(audience string) string {
		return idp.Sign(map[string]any{"iss": github, "sub": "repo:acme/api:ref:main", "repository": "acme/api", "ref": "main", "aud": audience})
	}
	for name, config := range map[string]*conclavev1.JWTConfig{
		"bound issuer": {JwtValidationPubkeys: staticKeys(t, idp), BoundIssuer: github},
		"keys":         {JwtValidationPubkeys: staticKeys(t, idp)},
		"JWKS":         {JwksUrl: idp.URL + "/keys", AllowLoopback: true},
	} {
		m := mount(t, idp, &conclavev1.JWTConfig{OidcDiscoveryUrl: idp.URL})
		role(t, m, &conclavev1.JWTRole{RoleType: "jwt", BoundAudiences: []string{"conclave"}, BoundClaims: bound(t, map[string]any{"ref": "main"})})
		enginetest.Call[*conclavev1.JWTEmpty](t, m, engine.Write, "config", config)
		if _, err := login(m, token("conclave")); !fault.Is(err, fault.Unauthenticated) || !strings.Contains(err.Error(), fix) {
			t.Errorf("%s, login: %v", name, err)
		}
		if _, err := login(m, token("other")); !strings.Contains(fmt.Sprint(err), "does not match the role's bound_audiences") {
			t.Errorf("%s, with another audience: %v", name, err)
		}
		enginetest.Call[*conclavev1.JWTEmpty](t, m, engine.Write, "role/app", &conclavev1.JWTRole{BoundClaims: bound(t, map[string]any{"repository": "acme/api"})})
		if _, err := login(m, token("conclave")); err != nil {
			t.Errorf("%s, after the fix: %v", name, err)
		}
	}
}
