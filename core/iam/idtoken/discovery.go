package idtoken

import (
	"context"
	"crypto/x509"
	"slices"

	"github.com/go-jose/go-jose/v4"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

const keySetPath = "/.well-known/keys"

func (i issuer) routes() []engine.Route {
	of := "identity tokens"
	if i == federation {
		of = "federation tokens"
	}
	return []engine.Route{
		document(string(i)+"/.well-known/openid-configuration", "read the discovery document of "+of, i.discovery),
		document(string(i)+keySetPath, "read the public keys of "+of, i.keySet),
	}
}

// document is a public route that returns JSON without an envelope.
func document[T any](pattern, summary string, build func(*engine.Call) (T, error)) engine.Route {
	return engine.HandleRaw(engine.Read, pattern, summary, engine.Raw{},
		func(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
			content, err := build(call)
			if err != nil {
				return nil, err
			}
			body, err := plainjson.Marshal(content)
			return &conclavev1.RawResponse{ContentType: "application/json", Body: body}, err
		}).AsPublic()
}

func (i issuer) discovery(call *engine.Call) (map[string]any, error) {
	url, err := i.url(state.Whole(call.Tx).View)
	return map[string]any{
		"issuer":                                url,
		"jwks_uri":                              url + keySetPath,
		"response_types_supported":              []string{"id_token"},
		"subject_types_supported":               []string{"public"},
		"claims_supported":                      []string{"aud", "exp", "iat", "iss", "jti", "sub"},
		"id_token_signing_alg_values_supported": algorithms,
	}, err
}

func (i issuer) keyPaths(tx engine.Tx) []string {
	if i == federation {
		return []string{federationKey}
	}
	return slices.Collect(engine.NamesBelow(keyPrefix)(tx, ""))
}

func (i issuer) keySet(call *engine.Call) (*jose.JSONWebKeySet, error) {
	set := &jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	for _, path := range i.keyPaths(call.Tx) {
		k, err := loadKey(call.Tx, path)
		if err != nil {
			return nil, err
		}
		for _, v := range append([]*version{k.Current, k.Next}, k.Retired...) {
			if v == nil || v.Until != 0 && v.Until-call.Tx.Older(path) <= call.Now.Unix() {
				continue
			}
			public, err := x509.ParsePKIXPublicKey(v.PublicKey)
			if err != nil {
				return nil, err
			}
			set.Keys = append(set.Keys, jose.JSONWebKey{Key: public, KeyID: v.Id, Algorithm: v.Algorithm, Use: "sig"})
		}
	}
	return set, nil
}
