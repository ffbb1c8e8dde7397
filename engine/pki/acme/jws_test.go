package acme

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/binary"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

func TestInvalidRequestsAreRejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u, other := f.user(web), f.user(web)
	type headers = map[jose.HeaderKey]any
	jwk, valid := jose.JSONWebKey{Key: u.Key.Public()}, u.sign("orders", "", nil)
	foreign := strings.TrimPrefix(other.post("new-order", `{"identifiers":[{"type":"dns","value":"a.example.test"}]}`).header.Get("Location"), u.base)
	for _, c := range []struct{ name, resource, body, want string }{
		{"another URL", "new-order", valid, "unauthorized"},
		{"another account's kid", "orders", u.sign("orders", "", headers{"kid": other.KID}), "malformed"},
		{"a jwk", "orders", u.sign("orders", "", headers{"kid": nil, "jwk": jwk}), "malformed"},
		{"jwk and kid", "new-account", u.sign("new-account", "{}", headers{"jwk": jwk}), "malformed"},
		{"a private jwk", "new-account", u.sign("new-account", "{}", headers{"kid": nil, "jwk": jose.JSONWebKey{Key: u.Key}}), "badPublicKey"},
		{"no nonce", "orders", u.sign("orders", "", headers{"nonce": nil}), "badNonce"},
		{"a forged nonce", "orders", u.sign("orders", "", headers{"nonce": b64.EncodeToString(make([]byte, nonceBody+nonceMAC))}), "badNonce"},
		{"no algorithm", "orders", u.sign("orders", "", headers{"alg": "none"}), "badSignatureAlgorithm"},
		{"a MAC", "orders", u.sign("orders", "", headers{"alg": "HS256"}), "badSignatureAlgorithm"},
		{"an unprotected header", "orders", `{"header":{},` + valid[1:], "malformed"},
		{"another account's order", foreign, u.sign(foreign, "", nil), "malformed"},
		{"another account's URL", "account/x", u.sign("account/x", `{"status":"deactivated"}`, nil), "unauthorized"},
		{"a validity", "new-order", u.sign("new-order", `{"identifiers":[{"type":"dns","value":"a.example.test"}],"notAfter":"2031-01-01T00:00:00Z"}`, nil), "malformed"},
		{"an email identifier", "new-order", u.sign("new-order", `{"identifiers":[{"type":"email","value":"a@example.test"}]}`, nil), "unsupportedIdentifier"},
		{"an address as a name", "new-order", u.sign("new-order", `{"identifiers":[{"type":"dns","value":"127.0.0.1"}]}`, nil), "rejectedIdentifier"},
	} {
		before := f.State.Begin().Revision()
		got := u.send(http.MethodPost, c.resource, c.body)
		// certbot fails on "subproblems": null.
		if _, null := got.body["subproblems"]; got.kind() != c.want || null || got.header.Get("Replay-Nonce") == "" || f.State.Begin().Revision() != before {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
	if got := u.send(http.MethodGet, foreign, ""); got.status != http.StatusMethodNotAllowed {
		t.Errorf("a GET of an order: %+v", got)
	}
	if got := u.send(http.MethodPost, "orders", valid); got.status != http.StatusOK {
		t.Errorf("the valid request: %+v", got)
	}
	if _, err := newPublicKey(&must(rsa.GenerateKey(rand.Reader, 1024)).PublicKey); err == nil {
		t.Error("RSA with 1024 bits is accepted")
	}
}

func TestANonceIsAcceptedOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u := f.user(web)
	request := u.sign("orders", "", nil)
	var accepted atomic.Int64
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if u.send(http.MethodPost, "orders", request).status == http.StatusOK {
				accepted.Add(1)
			}
		})
	}
	if all.Wait(); accepted.Load() != 1 {
		t.Errorf("%d copies of a request were accepted", accepted.Load())
	}
	f.server.used = usedNonces{} // a new leader
	f.State.Term.Add(1)
	if got := u.send(http.MethodPost, "orders", request); got.kind() != "badNonce" {
		t.Errorf("after a failover: %+v", got)
	}
	request = u.sign("orders", "", nil)
	f.elapsed.Store(int64(nonceTTL + time.Second))
	if got := u.send(http.MethodPost, "orders", request); got.kind() != "badNonce" {
		t.Errorf("after its TTL: %+v", got)
	}
}

func TestAFloodOfNoncesAllowsNoReplay(t *testing.T) {
	t.Parallel()
	var u usedNonces
	add := func(i int) bool {
		var mac [nonceMAC]byte
		binary.BigEndian.PutUint64(mac[:], uint64(i))
		return u.add(mac, term{1, 1}, int64(i))
	}
	const last = 2*maxUsed + 1
	for i := 1; i <= last; i++ {
		if !add(i) {
			t.Fatalf("the new nonce %d is rejected", i)
		}
	}
	if kept := len(u.current.macs) + len(u.previous.macs); add(1) || add(maxUsed) || add(maxUsed+1) || add(last) || kept > 2*maxUsed {
		t.Errorf("a nonce is accepted twice, or too many are kept: %d", kept)
	}
}

func FuzzParsers(f *testing.F) {
	header := b64.EncodeToString([]byte(`{"alg":"ES256","url":"u","kid":"k"}`))
	f.Add(fmt.Appendf(nil, `{"protected":%q,"payload":"","signature":"AA"}`, header))
	f.Add([]byte(`{"kty":"OKP","crv":"Ed25519","x":"AA"}`))
	f.Add([]byte("*.a.example"))
	key := newKey().Public()
	f.Fuzz(func(t *testing.T, data []byte) {
		if m, err := parseMessage(data, signatureAlgorithms); err == nil {
			if _, ok := m.verify(key); ok {
				t.Error("a message is verified that the key has not signed")
			}
		}
		_, _ = parseJWK(data)
		_, _ = parseRanges([]string{string(data)})
		_ = decode(data, new(struct{ Identifiers []identifier }))
		_, _, _ = parseCertificateID(string(data))
		if id, err := (identifier{typeDNS, string(data)}).canonical(); err == nil && strings.ContainsAny(id.Value, "/:@?#% \n") {
			t.Errorf("%q is accepted as a hostname", id.Value)
		}
	})
}
