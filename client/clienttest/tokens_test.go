//go:build linux

package clienttest_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

// A token is spent at three nodes at once, and revoked at one: what one node has acknowledged holds
// on all.
func TestTokensOnEveryNode(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator := clienttest.Connect(t, cluster.Config)
	create := func(in *conclavev1.CreateTokenRequest) (*conclavev1.LoginResponse, []*client.Client) {
		made, err := operator.Auth().CreateToken(t.Context(), in)
		if err != nil {
			t.Fatal(err)
		}
		var holders []*client.Client
		for _, address := range cluster.Config.Addresses {
			holders = append(holders, clienttest.Connect(t, client.Config{Addresses: []string{address}, CA: cluster.Config.CA, Token: made.Token}))
		}
		return made, holders
	}
	use := func(c *client.Client) error {
		_, err := c.Auth().LookupToken(t.Context(), new(conclavev1.LookupTokenRequest))
		if err != nil && !errors.Is(err, client.ErrUnauthenticated) {
			t.Error(err)
		}
		return err
	}

	const uses = 30
	limited, _ := create(&conclavev1.CreateTokenRequest{NumUses: uses})
	// The SDK repeats a slow request, which spends a use unseen. An HTTP client does not.
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cluster.Config.CA)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer web.CloseIdleConnections()
	var used, unknown atomic.Int32
	var wg sync.WaitGroup
	for i := range 4 * len(cluster.Vault) {
		wg.Go(func() {
			for range 2 * uses {
				request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, cluster.Vault[i%len(cluster.Vault)]+"/v1/auth/token/lookup-self", nil)
				request.Header.Set("X-Vault-Token", limited.Token)
				r, err := web.Do(request)
				if err == nil {
					_ = r.Body.Close()
				}
				switch {
				case err != nil || r.StatusCode >= http.StatusInternalServerError: // the leader has changed
					unknown.Add(1)
				case r.StatusCode == http.StatusOK:
					used.Add(1)
				default:
					return
				}
			}
		})
	}
	wg.Wait()
	if used.Load() == 0 || used.Load() > uses || used.Load()+unknown.Load() < uses {
		t.Errorf("a token for %d uses was used %d times, and %d requests have an unknown outcome", uses, used.Load(), unknown.Load())
	}

	for i := range 30 {
		made, holders := create(&conclavev1.CreateTokenRequest{TtlSeconds: 60})
		for _, c := range holders {
			if err := use(c); err != nil {
				t.Fatalf("a new token is refused: %v", err)
			}
		}
		if _, err := operator.Auth().RevokeToken(t.Context(), &conclavev1.RevokeTokenRequest{Accessor: made.Accessor}); err != nil {
			t.Fatal(err)
		}
		for node, c := range holders {
			if use(c) == nil {
				t.Errorf("round %d: a revoked token works at n%d", i, node+1)
			}
		}
	}
}

// A program without any identity logs in, and is somebody from then on.
func TestLogin(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	operator := clienttest.Connect(t, cluster.Config)
	for _, c := range []struct {
		path  string
		input fields
	}{
		{"sys/auth/approle", fields{"type": "approle"}},
		{"sys/policies/acl/billing", fields{"policy": `path "secret/data/billing/*" { capabilities = ["read"] }`}},
		{"auth/approle/role/billing", fields{"token_policies": "billing"}},
	} {
		if _, err := operator.Call(t.Context(), "write", c.path, c.input); err != nil {
			t.Fatalf("%s: %v", c.path, err)
		}
	}
	if _, err := operator.KV("secret").Put(t.Context(), "billing/db", client.Bytes([]byte("x"))); err != nil {
		t.Fatal(err)
	}
	role := answer[struct {
		ID string `json:"role_id"`
	}](t, operator, "read", "auth/approle/role/billing/role-id", nil)
	secret := answer[struct {
		ID string `json:"secret_id"`
	}](t, operator, "write", "auth/approle/role/billing/secret-id", nil)

	service := clienttest.Connect(t, client.Config{Addresses: cluster.Config.Addresses, CA: cluster.Config.CA})
	read := func() error {
		_, err := service.KV("secret").Get(t.Context(), "billing/db")
		return err
	}
	if err := read(); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("nobody reads: %v", err)
	}
	if err := service.Login(t.Context(), "auth/approle/login", fields{"role_id": role.ID, "secret_id": "wrong"}); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("a wrong secret id: %v", err)
	}
	if err := service.Login(t.Context(), "auth/approle/login", fields{"role_id": role.ID, "secret_id": secret.ID}); err != nil {
		t.Fatal(err)
	}
	if err := read(); err != nil {
		t.Error(err)
	}
}
