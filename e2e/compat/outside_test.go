//go:build accept && linux

package compat

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/crypto/bcrypt"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// outside has what the contents of a cluster come from: an identity provider, a trust domain with a
// workload, and a builder with a token.
func outside(t testing.TB) map[string]string {
	domain := testca.New(t, "prod.example")
	billing, builder := domain.SPIFFE("spiffe://prod.example/billing/api"), domain.SPIFFE("spiffe://prod.example/builder")
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: builder.Key}, nil)
	if err != nil {
		t.Fatal(err)
	}
	token, err := jwt.Signed(signer).Claims(map[string]any{
		"iss": "https://ci.example", "sub": "build-7", "aud": "https://vault.example", "groups": []string{"release-managers"},
		"exp": time.Now().Add(100 * 365 * 24 * time.Hour).Unix(),
	}).Serialize()
	if err != nil {
		t.Fatal(err)
	}
	public, err := x509.MarshalPKIXPublicKey(&builder.Key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	request, err := ca.Request(key)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := ca.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	hash, err := bcrypt.GenerateFromPassword([]byte("silver sofa in the rain"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{
		"idp": testidp.New(t).URL, "jwt": token, "jwt_key": string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public})),
		"domain": domain.PEM(), "crl": domain.Revoke(1, domain.SPIFFE("spiffe://prod.example/gone")),
		"billing.pem": billing.PEM(), "billing.key": billing.KeyPEM(),
		"request": base64.StdEncoding.EncodeToString(request), "web.key": string(encoded.Expose()), "bcrypt": string(hash),
	}
}
