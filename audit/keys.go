package audit

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"encoding/pem"
	"time"

	"github.com/cloudflare/circl/sign/mldsa/mldsa65"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// SeedSize is the size of a cluster's signing key: a seed for Ed25519, then one for ML-DSA-65.
const SeedSize = ed25519.SeedSize + mldsa65.SeedSize

// signatureContext keeps an ML-DSA signature from being valid for another purpose (FIPS 204, 5.2).
var signatureContext = []byte("conclave audit checkpoint")

// PublicKey verifies the checkpoints of a cluster.
type PublicKey struct {
	Cluster string
	// Key is the Ed25519 key followed by the ML-DSA-65 key.
	Key []byte
	// Retired is when the cluster replaced the key, zero if it has not.
	Retired time.Time
}

// ID names the key in checkpoints.
func (k *PublicKey) ID() string {
	sum := sha256.Sum256(k.Key)
	return hex.EncodeToString(sum[:16])
}

func expand(seed *[SeedSize]byte) (classical ed25519.PrivateKey, postQuantum *mldsa65.PrivateKey, public []byte) {
	classical = ed25519.NewKeyFromSeed(seed[:ed25519.SeedSize])
	key, postQuantum := mldsa65.NewKeyFromSeed((*[mldsa65.SeedSize]byte)(seed[ed25519.SeedSize:]))
	return classical, postQuantum, append(bytes.Clone(classical[ed25519.SeedSize:]), key.Bytes()...)
}

// PublicKeyOf returns the public half of a cluster's signing key.
func PublicKeyOf(cluster string, seed *[SeedSize]byte) PublicKey {
	classical, postQuantum, public := expand(seed)
	clear(classical)
	*postQuantum = mldsa65.PrivateKey{}
	return PublicKey{Cluster: cluster, Key: public}
}

// verifies reports whether both signatures are valid.
func (k *PublicKey) verifies(text, classical, postQuantum []byte) bool {
	var key mldsa65.PublicKey
	return len(k.Key) > ed25519.PublicKeySize && key.UnmarshalBinary(k.Key[ed25519.PublicKeySize:]) == nil &&
		ed25519.Verify(k.Key[:ed25519.PublicKeySize], text, classical) && mldsa65.Verify(&key, text, signatureContext, postQuantum)
}

const keyBlock = "CONCLAVE AUDIT PUBLIC KEY"

// EncodeKeys returns keys as PEM blocks with the headers Cluster, ID and Retired.
func EncodeKeys(keys []PublicKey) (text []byte) {
	for _, k := range keys {
		headers := map[string]string{"Cluster": k.Cluster, "ID": k.ID()}
		if !k.Retired.IsZero() {
			headers["Retired"] = k.Retired.UTC().Format(time.RFC3339)
		}
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: keyBlock, Headers: headers, Bytes: k.Key})...)
	}
	return text
}

// ParseKeys reads what EncodeKeys has written.
func ParseKeys(text []byte) (keys []PublicKey, err error) {
	invalid := fault.New(fault.Invalid, "not a file of audit public keys; export them with 'conclave audit key'")
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		k := PublicKey{Cluster: block.Headers["Cluster"], Key: block.Bytes}
		if retired := block.Headers["Retired"]; retired != "" {
			k.Retired, err = time.Parse(time.RFC3339, retired)
		}
		if err != nil || block.Type != keyBlock || k.Cluster == "" || len(k.Key) != ed25519.PublicKeySize+mldsa65.PublicKeySize || block.Headers["ID"] != k.ID() {
			return nil, invalid
		}
		keys = append(keys, k)
	}
	if len(keys) == 0 || len(keys) != bytes.Count(text, []byte("-----BEGIN ")) { // pem.Decode skips a damaged block
		return nil, invalid
	}
	return keys, nil
}
