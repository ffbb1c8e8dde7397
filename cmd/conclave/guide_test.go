//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// guideFiles returns files in the form that runGuide accepts after its checks.
func guideFiles(files map[string]string) string {
	var archive strings.Builder
	for name, text := range files {
		fmt.Fprintf(&archive, "-- %s --\n%s\n", name, text)
	}
	return archive.String()
}

// A cluster with the example company's policies and entities prints what the page shows.
func TestGuideOfPolicies(t *testing.T) {
	t.Parallel()
	company, files := testguide.Read(t), map[string]string{}
	for name, text := range company.Policies {
		files["policies/"+name] = text
	}
	for name, who := range company.People {
		entity, err := json.Marshal(map[string]any{"policies": who.Policies, "metadata": who.Metadata})
		if err != nil {
			t.Fatal(err)
		}
		files["entities/"+name] = string(entity)
	}
	runGuide(t, "access/policy-examples.md", guideFiles(files))
}

// The pages of the auth methods that trust another system work with loopback stand-ins for it.
func TestAuthMethodPages(t *testing.T) {
	t.Parallel()
	idp, domain := testidp.New(t), testca.New(t, "prod.example")
	idp.Person["groups"] = []string{"ops-team"}
	svid := domain.SPIFFE("spiffe://prod.example/billing/api")
	const account = "system:serviceaccount:prod:billing"
	kubernetes := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"status":{"authenticated":true,"audiences":["conclave"],"user":{"uid":"1","username":"`+account+`"}}}`)
	}))
	t.Cleanup(kubernetes.Close)
	files := guideFiles(map[string]string{
		"trust-domain.pem": domain.PEM(), "svid.pem": svid.PEM(), "svid.key": svid.KeyPEM(), "k8s-ca.pem": domain.PEM(),
		"pod-token": idp.Sign(map[string]any{"sub": account, "aud": "conclave"}),
		"id-token": idp.Sign(map[string]any{
			"aud": "conclave", "repository": "acme/billing", "ref": "refs/heads/main", "project_path": "acme/billing", "ref_protected": "true",
		}),
	})
	issuer := idp.URL + " allow_loopback=true"
	here := []string{
		"https://issuer.example.com/authorize", idp.URL + "/authorize",
		"https://issuer.example.com", issuer,
		"https://gitlab.example.com", issuer,
		"https://token.actions.githubusercontent.com", issuer,
		"https://k8s.example.com:6443", kubernetes.URL + " allow_loopback=true disable_local_ca_jwt=true",
		"/var/run/conclave/token", "pod-token",
		"token_reviewer_jwt", "token_reviewer_jwt=reviewer",
		"oidc_client_secret", "oidc_client_secret=" + idp.Secret,
		"--method oidc", "--method oidc port=0",
	}
	for _, page := range []string{"access/kubernetes.md", "access/jwt.md", "access/oidc.md", "access/cert.md"} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			for _, script := range testguide.Scripts(testguide.Document(t, page)) {
				if strings.Contains(strings.NewReplacer(here...).Replace(script), "https://") {
					t.Fatalf("a URL has no loopback stand-in:\n%s", script)
				}
			}
			runGuide(t, page, files, here...)
		})
	}
}
