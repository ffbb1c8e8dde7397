// Package transitjwt signs JSON Web Tokens with a transit key. Its main use is the OAuth client
// authentication private_key_jwt (RFC 7523), which needs no client secret.
//
// ECDSA keys sign ES256, ES384 or ES512, RSA keys RS256, and ed25519 keys EdDSA. The ID of a
// version is its thumbprint (RFC 7638).
package transitjwt

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/conclave-secrets/conclave/client"
)

var algorithms = map[string]struct{ name, hash string }{
	"ecdsa-p256": {"ES256", "sha2-256"}, "ecdsa-p384": {"ES384", "sha2-384"}, "ecdsa-p521": {"ES512", "sha2-512"},
	"rsa-2048": {"RS256", "sha2-256"}, "rsa-3072": {"RS256", "sha2-256"}, "rsa-4096": {"RS256", "sha2-256"},
	"ed25519": {"EdDSA", ""},
}

func webKey(keys *client.PublicKeys, version uint32) (*jose.JSONWebKey, error) {
	algorithm, ok := algorithms[keys.Type]
	if !ok {
		return nil, fmt.Errorf("a JWT needs an ECDSA, RSA or ed25519 key, not %s", keys.Type)
	}
	k, text := &jose.JSONWebKey{Algorithm: algorithm.name, Use: "sig"}, keys.Versions[version].Key
	if block, _ := pem.Decode([]byte(text)); block != nil {
		k.Key, _ = x509.ParsePKIXPublicKey(block.Bytes)
	} else if raw, _ := base64.StdEncoding.DecodeString(text); len(raw) == ed25519.PublicKeySize {
		k.Key = ed25519.PublicKey(raw)
	}
	thumbprint, err := k.Thumbprint(crypto.SHA256)
	if err != nil {
		return nil, fmt.Errorf("the key has no version %d that verifies", version)
	}
	k.KeyID = base64.RawURLEncoding.EncodeToString(thumbprint)
	return k, nil
}

// KeySet returns the versions that still verify as a JSON Web Key Set, the latest first.
func KeySet(ctx context.Context, key *client.TransitKey) (json.RawMessage, error) {
	keys, err := key.PublicKeys(ctx)
	if err != nil {
		return nil, err
	}
	var set jose.JSONWebKeySet
	for _, version := range slices.Backward(slices.Sorted(maps.Keys(keys.Versions))) {
		k, err := webKey(keys, version)
		if err != nil {
			return nil, err
		}
		set.Keys = append(set.Keys, *k)
	}
	return json.Marshal(set)
}

// Sign returns a JWT with the claims. Version 0 means the latest. The caller needs read on the key,
// and update on its sign path.
func Sign(ctx context.Context, key *client.TransitKey, version uint32, claims any) (string, error) {
	payload, err := json.Marshal(claims)
	if err != nil {
		return "", err
	}
	keys, err := key.PublicKeys(ctx)
	if err != nil {
		return "", err
	}
	version = cmp.Or(version, keys.Latest) // named in the request, so that a rotation cannot come between
	public, err := webKey(keys, version)
	if err != nil {
		return "", err
	}
	header, _ := json.Marshal(map[string]string{"alg": public.Algorithm, "kid": public.KeyID, "typ": "JWT"}) // strings always encode
	signed := base64.RawURLEncoding.EncodeToString(header) + "." + base64.RawURLEncoding.EncodeToString(payload)
	signature, err := key.Sign(ctx, []byte(signed), client.WithKeyVersion(version), client.WithHash(algorithms[keys.Type].hash), client.WithPKCS1v15(), client.WithJWSEncoding())
	if err != nil {
		return "", err
	}
	return signed + "." + signature[strings.LastIndexByte(signature, ':')+1:], nil
}

// ClientAssertion returns the claims of private_key_jwt, for one request within a minute. The
// audience is the issuer or the token endpoint, as the authorization server requires.
func ClientAssertion(clientID, audience string) map[string]any {
	now := time.Now().Unix()
	return map[string]any{"iss": clientID, "sub": clientID, "aud": audience, "jti": rand.Text(), "iat": now, "exp": now + 60}
}
