package findings

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"hash"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
)

// mac is a fingerprint: a digest under the keys of a namespace.
type mac [sha256.Size]byte

// chain turns digests into fingerprints. The cluster keeps no digest from which it could compute a
// fingerprint again, so a rekey replaces the key by applying a new one on top of the old ones.
type chain []hash.Hash

func loadChain(tx *state.Tx) (c chain, err error) {
	r, err := state.Read(tx, keysPath, new(peerv1.FindingKeys))
	for _, key := range r.Keys {
		c = append(c, hmac.New(sha256.New, key))
		secret.Wipe(key)
	}
	return c, err
}

// extendChain adds a key if there is none, or if the cluster was rekeyed since the last one.
func (s *Store) extendChain(tx *state.Tx) error {
	least, err := s.LeastTerm(tx.Root())
	if err != nil {
		return err
	}
	r, err := state.Read(tx, keysPath, new(peerv1.FindingKeys))
	if err != nil || len(r.Keys) > 0 && r.LeastTerm == least {
		return err
	}
	key := make([]byte, sha256.Size)
	_, _ = rand.Read(key) // never fails
	r.Keys, r.LeastTerm = append(r.Keys, key), least
	touch(tx)
	return state.Write(tx, keysPath, r, 0)
}

func (c chain) depth() uint32 { return uint32(len(c)) }

// lift applies the keys that a fingerprint has not passed yet. A digest has the depth 0.
func (c chain) lift(from []byte, depth uint32) []byte {
	if len(from) == 0 {
		return nil
	}
	for _, h := range c[min(depth, c.depth()):] {
		h.Reset()
		_, _ = h.Write(from)
		from = h.Sum(nil)
	}
	return from
}

// of returns the fingerprint of a stored value.
func (c chain) of(value []byte) mac {
	digest := fingerprint.Digest(value)
	return mac(c.lift(digest[:], 0))
}
