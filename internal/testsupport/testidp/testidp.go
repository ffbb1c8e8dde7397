// Package testidp is an identity provider for tests: it publishes keys, signs tokens, and lets
// people log in without asking them anything.
package testidp

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// Provider is a running provider. Its URL is without TLS, on loopback.
type Provider struct {
	URL string
	// Client and Secret are what logins of people must show.
	Client, Secret string
	// Person are the claims of who logs in.
	Person map[string]any
	// UserInfo are the claims that the UserInfo endpoint answers. Without any it fails.
	UserInfo map[string]any
	t        testing.TB
	mu       sync.Mutex
	keys     []jose.JSONWebKey
	logins   map[string]url.Values // by code
	devices  map[string]string     // the token endpoint's error by device code, or "" once confirmed
	down     bool
	asked    int
}

// New starts a provider that ends with the test.
func New(t testing.TB) *Provider {
	p := &Provider{t: t, Client: "conclave", Secret: "client-secret", Person: map[string]any{"sub": "alice"}, logins: map[string]url.Values{}}
	p.UserInfo, p.devices = map[string]any{}, map[string]string{}
	p.Rotate()
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", p.discovery)
	mux.HandleFunc("/keys", p.published)
	mux.HandleFunc("/authorize", p.authorize)
	mux.HandleFunc("/token", p.token)
	mux.HandleFunc("/device", p.authorizeDevice)
	mux.HandleFunc("/confirm", p.confirmDevice)
	mux.HandleFunc("/userinfo", p.userInfo)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		down := p.down
		p.mu.Unlock()
		if down {
			http.Error(w, "down", http.StatusServiceUnavailable)
			return
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	p.URL = server.URL
	return p
}

// Rotate signs with a new key from now on. Of the old ones the last stays published.
func (p *Provider) Rotate() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		p.t.Fatal(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keys = append([]jose.JSONWebKey{{Key: key, KeyID: rand.Text(), Algorithm: "ES256", Use: "sig"}}, p.keys...)
	p.keys = p.keys[:min(2, len(p.keys))]
}

// Down makes the provider fail or work again.
func (p *Provider) Down(down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.down = down
}

// Asked is how often the keys were fetched.
func (p *Provider) Asked() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.asked
}

// Key returns the private key in use, and its id.
func (p *Provider) Key() (crypto.Signer, string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.keys[0].Key.(crypto.Signer), p.keys[0].KeyID
}

// Sign returns a token with the claims. The issuer, and an end in an hour, are added; a claim that
// is nil is left out.
func (p *Provider) Sign(claims map[string]any) string {
	all := map[string]any{"iss": p.URL, "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, claims)
	maps.DeleteFunc(all, func(_ string, v any) bool { return v == nil })
	p.mu.Lock()
	key := p.keys[0]
	p.mu.Unlock()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	text, err := json.Marshal(all)
	if err != nil {
		p.t.Fatal(err)
	}
	signed, err := signer.Sign(text)
	if err != nil {
		p.t.Fatal(err)
	}
	token, err := signed.CompactSerialize()
	if err != nil {
		p.t.Fatal(err)
	}
	return token
}

func answer(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v)
}

func (p *Provider) discovery(w http.ResponseWriter, _ *http.Request) {
	answer(w, map[string]any{
		"issuer": p.URL, "jwks_uri": p.URL + "/keys", "authorization_endpoint": p.URL + "/authorize", "token_endpoint": p.URL + "/token",
		"userinfo_endpoint": p.URL + "/userinfo", "device_authorization_endpoint": p.URL + "/device",
	})
}

func (p *Provider) published(w http.ResponseWriter, _ *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked++
	set := jose.JSONWebKeySet{}
	for _, k := range p.keys {
		set.Keys = append(set.Keys, k.Public())
	}
	answer(w, set)
}

// authorize sends the browser back at once.
func (p *Provider) authorize(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	code := rand.Text()
	p.mu.Lock()
	p.logins[code] = q
	p.mu.Unlock()
	back, err := url.Parse(q.Get("redirect_uri"))
	if err != nil || q.Get("response_type") != "code" || q.Get("client_id") != p.Client || q.Get("code_challenge_method") != "S256" {
		http.Error(w, "bad request", http.StatusBadRequest)
		return
	}
	back.RawQuery = url.Values{"code": {code}, "state": {q.Get("state")}}.Encode()
	http.Redirect(w, r, back.String(), http.StatusFound)
}

// token gives a token for a code, once.
func (p *Provider) token(w http.ResponseWriter, r *http.Request) {
	if r.FormValue("grant_type") == "urn:ietf:params:oauth:grant-type:device_code" {
		p.deviceToken(w, r)
		return
	}
	client, secret, _ := r.BasicAuth()
	p.mu.Lock()
	q := p.logins[r.FormValue("code")]
	delete(p.logins, r.FormValue("code"))
	p.mu.Unlock()
	challenge := sha256.Sum256([]byte(r.FormValue("code_verifier")))
	if q == nil || client != p.Client || secret != p.Secret || r.FormValue("redirect_uri") != q.Get("redirect_uri") ||
		base64.RawURLEncoding.EncodeToString(challenge[:]) != q.Get("code_challenge") {
		http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
		return
	}
	p.issue(w, q.Get("nonce"))
}

func (p *Provider) issue(w http.ResponseWriter, nonce any) {
	claims := map[string]any{"aud": p.Client, "nonce": nonce, "auth_time": time.Now().Unix()}
	maps.Copy(claims, p.Person)
	answer(w, map[string]any{"id_token": p.Sign(claims), "access_token": "access", "token_type": "Bearer"})
}

func (p *Provider) userInfo(w http.ResponseWriter, _ *http.Request) {
	if p.UserInfo == nil {
		http.Error(w, "down", http.StatusInternalServerError)
		return
	}
	answer(w, p.UserInfo)
}
