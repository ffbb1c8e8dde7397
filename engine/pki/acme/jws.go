package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"mime"
	"net/http"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var (
	signatureAlgorithms = []jose.SignatureAlgorithm{
		jose.ES256, jose.ES384, jose.ES512, jose.EdDSA, jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	}
	macAlgorithms = []jose.SignatureAlgorithm{jose.HS256, jose.HS384, jose.HS512}
)

// message is a JWS in the flattened form of RFC 8555, section 6.2. Its signature is not verified.
type message struct {
	Algorithm jose.SignatureAlgorithm `json:"alg"`
	Nonce     *string                 `json:"nonce"`
	URL       string                  `json:"url"`
	KeyID     string                  `json:"kid"`
	JWK       json.RawMessage         `json:"jwk"`
	Critical  json.RawMessage         `json:"crit"`
	B64       json.RawMessage         `json:"b64"`
	compact   string
}

func parseMessage(text []byte, algorithms []jose.SignatureAlgorithm) (*message, error) {
	var parts map[string]string
	err := json.Unmarshal(text, &parts)
	if _, hasPayload := parts["payload"]; err != nil || len(parts) != 3 || !hasPayload || parts["signature"] == "" {
		return nil, malformed("expected a JWS with exactly the fields protected, payload and signature")
	}
	m := &message{compact: parts["protected"] + "." + parts["payload"] + "." + parts["signature"]}
	header, err := b64.DecodeString(parts["protected"])
	switch {
	case err != nil || json.Unmarshal(header, m) != nil:
		return nil, malformed("the protected header is not a JSON object in base64url")
	case !slices.Contains(algorithms, m.Algorithm):
		p := reject(http.StatusBadRequest, "badSignatureAlgorithm", "the signature algorithm is not supported")
		p.Algorithms = algorithms
		return nil, p
	case m.Critical != nil || m.B64 != nil:
		return nil, malformed("JWS extensions are not supported")
	case (m.KeyID == "") == (m.JWK == nil):
		return nil, malformed("the protected header must have either jwk or kid")
	}
	return m, nil
}

// verify returns the payload if the key has signed the message.
func (m *message) verify(key any) (payload []byte, ok bool) {
	parsed, err := jose.ParseSignedCompact(m.compact, []jose.SignatureAlgorithm{m.Algorithm})
	if err == nil {
		payload, err = parsed.Verify(key)
	}
	return payload, err == nil
}

// publicKey is the key of an account or a certificate.
type publicKey struct {
	key crypto.PublicKey
	der []byte
	// thumbprint is that of RFC 7638, in base64url.
	thumbprint string
}

var errBadKey = reject(http.StatusBadRequest, "badPublicKey", "the key must be a public ECDSA, Ed25519 or RSA key; RSA needs 2048 to 8192 bits")

func parseJWK(text []byte) (*publicKey, error) {
	var jwk jose.JSONWebKey
	if err := jwk.UnmarshalJSON(text); err != nil || !jwk.Valid() {
		return nil, errBadKey
	}
	return newPublicKey(jwk.Key)
}

func newPublicKey(key crypto.PublicKey) (*publicKey, error) {
	switch k := key.(type) {
	case *ecdsa.PublicKey, ed25519.PublicKey:
	case *rsa.PublicKey:
		if bits := k.N.BitLen(); bits < 2048 || bits > 8192 {
			return nil, errBadKey
		}
	default:
		return nil, errBadKey
	}
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil, errBadKey
	}
	thumbprint, err := (&jose.JSONWebKey{Key: key}).Thumbprint(crypto.SHA256)
	if err != nil {
		return nil, errBadKey
	}
	return &publicKey{key, der, b64.EncodeToString(thumbprint)}, nil
}

func (k *publicKey) equal(other crypto.PublicKey) bool {
	return k.key.(interface{ Equal(crypto.PublicKey) bool }).Equal(other)
}

func keyOf(account *conclavev1.ACMEAccountRecord) (*publicKey, error) {
	key, err := x509.ParsePKIXPublicKey(account.PublicKey)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "the stored key of the ACME account is corrupt")
	}
	return newPublicKey(key)
}

// signed is what an authenticated request contains.
type signed struct {
	key *publicKey
	// account is nil if the request has its key in the header.
	account *conclavev1.ACMEAccountRecord
	// payload is empty for POST-as-GET.
	payload []byte
}

// authenticate verifies the URL, the signature and the nonce of a request, and the status of its
// account.
func (x *exchange) authenticate(ctx context.Context) error {
	if kind, _, _ := mime.ParseMediaType(x.in.ContentType); kind != "application/jose+json" {
		return reject(http.StatusUnsupportedMediaType, "malformed", "the Content-Type must be application/jose+json")
	}
	m, err := parseMessage(x.in.Body, signatureAlgorithms)
	if err != nil {
		return err
	}
	if m.URL != x.url(x.resource) {
		return unauthorized("the url in the protected header must be that of the request, below %s", x.url(""))
	}
	if err := x.findKey(m); err != nil {
		return err
	}
	var ok bool
	if x.payload, ok = m.verify(x.key.key); !ok {
		return malformed("the signature is invalid")
	}
	if m.Nonce == nil {
		return errBadNonce
	}
	if err := x.useNonce(ctx, *m.Nonce); err != nil || x.account == nil {
		return err
	}
	return x.admit(x.account)
}

func (x *exchange) findKey(m *message) (err error) {
	switch embedded := m.JWK != nil; {
	case embedded && (x.resource == "new-account" || x.resource == "revoke-cert"):
		x.key, err = parseJWK(m.JWK)
		return err
	case embedded:
		return malformed("this request must be signed with the kid of an account")
	case x.resource == "new-account":
		return malformed("new-account must be signed with a jwk")
	}
	id, ours := strings.CutPrefix(m.KeyID, x.url("account/"))
	if !ours || len(id) > 64 {
		return errNoAccount
	}
	if x.account, err = loadAccount(x.call.Tx, id); err != nil {
		return err
	}
	if x.account == nil || x.account.Directory != x.prefix {
		return errNoAccount
	}
	x.key, err = keyOf(x.account)
	return err
}

// decode parses the payload. It ignores unknown fields, as the protocol requires.
func decode(payload []byte, into any) error {
	if !strings.HasPrefix(strings.TrimSpace(string(payload)), "{") || json.Unmarshal(payload, into) != nil {
		return malformed("the payload is not the JSON object that this resource expects")
	}
	return nil
}
