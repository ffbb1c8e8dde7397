package idtoken

import (
	"crypto/x509"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Import gives a signing key the versions that it has in Vault, and returns its record. The
// cluster's own versions stay published if they can have signed before since.
func Import(call *engine.Call, in *conclavev1.ImportSigningKey, since int64) ([]string, error) {
	path := keyPrefix + in.Name
	k, err := findKey(call.Tx, path)
	if err != nil {
		return nil, err
	}
	if in.Current == nil || len(in.Retired) > maxRetired {
		return nil, invalid("a signing key requires a current version, and can have at most %d retired ones", maxRetired)
	}
	if old := k.Current; old != nil && k.Rotated < since {
		old.PrivateKey, old.Until = nil, call.Now.Unix()+int64(k.Settings.VerificationTtl)
		k.Retired = append(k.Retired, old)
	}
	own := keyIDPrefix(state.Whole(call.Tx).View)
	k.Retired = slices.DeleteFunc(k.Retired, func(v *version) bool { return !strings.HasPrefix(v.Id, own) })
	if k.Current, err = importedVersion(in.Current, true); err != nil {
		return nil, err
	}
	if k.Next, err = importedVersion(in.Next, true); err != nil {
		return nil, err
	}
	for _, retired := range in.Retired {
		v, err := importedVersion(retired, false)
		if err != nil {
			return nil, err
		}
		k.Retired = append(k.Retired, v)
	}
	k.Rotated, k.Generation = min(in.NextRotation-int64(k.Settings.RotationPeriod), call.Now.Unix()), k.Generation+1
	return []string{corePrefix + path}, engine.Store(call.Tx, path, k)
}

func importedVersion(in *conclavev1.ImportKeyVersion, signs bool) (v *version, err error) {
	if in == nil {
		return nil, nil
	}
	var key jose.JSONWebKey
	if key.UnmarshalJSON([]byte(in.Jwk)) != nil || key.KeyID == "" || !slices.Contains(algorithms, algorithm(key.Algorithm)) {
		return nil, invalid("a version must be a JSON Web Key with a kid and a supported alg")
	}
	v = &version{Id: key.KeyID, Algorithm: key.Algorithm}
	if v.PublicKey, err = x509.MarshalPKIXPublicKey(key.Public().Key); err != nil {
		return nil, invalid("a version must be an RSA, ECDSA or Ed25519 key")
	}
	if !signs {
		v.Until = max(in.Until, 1)
	} else if v.PrivateKey, err = x509.MarshalPKCS8PrivateKey(key.Key); err != nil {
		return nil, invalid("the current and the next version require private keys")
	}
	return v, nil
}
