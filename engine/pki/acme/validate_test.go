package acme

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	client "golang.org/x/crypto/acme"
)

func TestWrongProofsFail(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u, other := f.user(web), f.user(web)
	const private = "text-of-an-internal-server"
	// A server on a port that a redirect must not reach. It has the correct proof.
	elsewhere := httptest.NewServer(http.HandlerFunc(f.serveProof))
	defer elsewhere.Close()
	respond := func(h func(*client.Challenge) http.Handler) func(string, *client.Challenge) {
		return func(_ string, c *client.Challenge) { f.proofs.Store(u.HTTP01ChallengePath(c.Token), h(c)) }
	}
	redirect := func(base string) func(string, *client.Challenge) {
		return respond(func(c *client.Challenge) http.Handler {
			f.proofs.Store("/"+private, text(must(u.HTTP01ChallengeResponse(c.Token))))
			return http.RedirectHandler(base+"/"+private, http.StatusFound)
		})
	}
	for i, c := range []struct {
		name, kind string
		publish    func(string, *client.Challenge)
		want       string
	}{
		{"no file", http01, func(string, *client.Challenge) {}, "incorrectResponse"},
		{"other text", http01, respond(func(*client.Challenge) http.Handler { return text(private) }), "incorrectResponse"},
		{"another account's file", http01, other.publish, "incorrectResponse"},
		{"another account's record", dns01, other.publish, "incorrectResponse"},
		{"another account's certificate", tlsALPN01, other.publish, "incorrectResponse"},
		{"a certificate for another name", tlsALPN01, func(name string, c *client.Challenge) {
			f.proofs.Store(name, new(must(u.TLSALPN01ChallengeCert(c.Token, "other.example.test"))))
		}, "incorrectResponse"},
		{"a redirect", http01, redirect("http://next.example.test:" + f.server.validator.httpPort), ""},
		{"a redirect to another port", http01, redirect(elsewhere.URL), "connection"},
		{"a redirect loop", http01, respond(func(c *client.Challenge) http.Handler { return http.RedirectHandler(c.Token, http.StatusFound) }), "connection"},
	} {
		name := fmt.Sprintf("h%d.example.test", i)
		o, err := u.authorize(c.kind, c.publish, name)
		if f.expect(c.name, err, c.want); err == nil {
			continue
		}
		if strings.Contains(err.Error(), private) {
			t.Errorf("%s: the error quotes the target: %v", c.name, err)
		}
		_, err = u.finalize(o, requestFor(name), newKey())
		f.expect(c.name+", then finalize", err, "orderNotReady")
	}
}

// A client chooses what its names resolve to (CVE-2026-5052).
func TestChallengesReachOnlyAllowedAddresses(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u := f.user(web)
	for _, config := range []string{
		`{"challenge_permitted_ip_ranges":""}`, `{"challenge_permitted_ip_ranges":"0.0.0.0/0"}`, `{"challenge_permitted_ip_ranges":"192.0.2.0/24"}`,
		`{"challenge_permitted_ip_ranges":"127.0.0.0/8","challenge_excluded_ip_ranges":"127.0.0.1"}`,
	} {
		f.write("config/acme", config)
		for _, kind := range []string{http01, tlsALPN01} {
			for _, name := range []string{"a.example.test", "127.0.0.1"} {
				_, err := u.authorize(kind, u.publish, name)
				if f.expect(config, err, "connection"); f.fetched.Load() != 0 || !strings.Contains(fmt.Sprint(err), "is allowed") {
					t.Errorf("%s for %s with %s has connected: %v", kind, name, config, err)
				}
			}
		}
	}
}

func TestHTTPChallengeOverIPv6(t *testing.T) {
	t.Parallel()
	newFixtureAt(t, "::1").user(web).obtain(http01, newKey(), "::1", "a.example.test")
}

func TestAWildcardNeedsDNS(t *testing.T) {
	t.Parallel()
	u := newFixture(t).user(web)
	o := must(u.AuthorizeOrder(t.Context(), client.DomainIDs("*.a.example.test")))
	a := must(u.GetAuthorization(t.Context(), o.AuthzURLs[0]))
	c := a.Challenges[0]
	c.Type, c.URI = http01, strings.Replace(c.URI, dns01, http01, 1)
	u.publish(a.Identifier.Value, c)
	if _, err := u.Accept(t.Context(), c); err == nil || !a.Wildcard || len(a.Challenges) != 1 {
		t.Errorf("%+v accepts http-01", a)
	}
}

func TestOneAccountCannotTakeAllValidations(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u, other := f.user(web), f.user(web)
	id := strings.TrimPrefix(string(u.KID), u.base+"account/")
	for f.server.validator.enter(id) {
	}
	o, err := u.authorize(dns01, u.publish, "a.example.test")
	f.expect("the busy account", err, "rateLimited")
	if a := must(u.GetAuthorization(t.Context(), o.AuthzURLs[0])); a.Status != statusPending {
		t.Errorf("the authorization is %s", a.Status)
	}
	other.obtain(dns01, newKey(), "a.example.test")
}
