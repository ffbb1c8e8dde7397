//go:build linux

package clienttest_test

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// Nothing is kept while a person is at their identity provider, so the node that sent them there
// may be gone when they come back.
func TestPeopleComeBackAfterAFailover(t *testing.T) {
	t.Parallel()
	const back = "http://localhost:8250/oidc/callback"
	cluster, idp := clienttest.Start(t, 3), testidp.New(t)
	operator, nodes := clienttest.Connect(t, cluster.Config), strangers(t, cluster)
	call(t, operator, "write", "sys/auth/oidc", fields{"type": "oidc"})
	call(t, operator, "write", "auth/oidc/config", fields{
		"oidc_discovery_url": idp.URL, "oidc_client_id": idp.Client, "oidc_client_secret": idp.Secret, "default_role": "people", "allow_loopback": true,
	})
	call(t, operator, "write", "auth/oidc/role/people", fields{"user_claim": "sub", "allowed_redirect_uris": back, "token_policies": "people"})

	begin := func(c *client.Client) fields {
		t.Helper()
		page := answer[map[string]string](t, c, "write", "auth/oidc/oidc/auth_url", fields{"redirect_uri": back, "client_nonce": "n"})["auth_url"]
		browser := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
		r, err := browser.Get(page)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		to, err := r.Location()
		if err != nil {
			t.Fatal(err)
		}
		return fields{"state": to.Query().Get("state"), "code": to.Query().Get("code"), "client_nonce": "n"}
	}
	visit := begin(nodes[0])
	nodes = failOver(t, cluster, operator, nodes)
	token, err := login(t, nodes[0], "auth/oidc/oidc/callback", visit)
	if err != nil {
		t.Fatal(err)
	}
	config := cluster.Config
	config.Certificate, config.Key, config.Token = nil, nil, token
	text, err := clienttest.Connect(t, config).Call(t.Context(), "read", "auth/token/lookup-self", nil)
	var about struct {
		Name string `json:"display_name"`
	}
	if err != nil || json.Unmarshal(text, &about) != nil || about.Name != "alice" {
		t.Errorf("the token is of %q: %v", about.Name, err)
	}
	_, err = login(t, nodes[1], "auth/oidc/oidc/callback", visit)
	refused(t, err, client.ErrUnauthenticated, "with the same code")
}
