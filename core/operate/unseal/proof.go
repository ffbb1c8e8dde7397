package unseal

import (
	"crypto/hmac"
	"crypto/sha256"

	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
)

// A proof shows that the sender is unsealed, so that a stolen node certificate is not enough to
// speak for clients. It is made under the oldest key term that is not retired: ordinary rotations
// then make no difference between nodes that have applied them and nodes that have not.

// proofKey is the key for proofs under a term.
type proofKey struct {
	term uint32
	key  *secret.Bytes
}

// Proof authenticates a message under a key term that the keyring has.
func (k *Keys) Proof(term uint32, message []byte) []byte {
	p := k.purposes.Load()
	last := p.proofs.Load()
	if last.term != term {
		k.changing.RLock()
		term = min(term, k.ring.Term()) // a follower cluster may have replaced its keyring meanwhile
		last = &proofKey{term, k.ring.DeriveAt(keyring.PeerProofs, term)}
		k.changing.RUnlock()
		p.proofs.Store(last)
	}
	h := hmac.New(sha256.New, last.key.Expose())
	_, _ = h.Write(message)
	return h.Sum(nil)
}

// Verify verifies the proof of another node. Terms before leastTerm are retired.
func (k *Keys) Verify(leastTerm uint32, message, proof []byte) keyring.Trust {
	if hmac.Equal(proof, k.Proof(leastTerm, message)) {
		return keyring.Current
	}
	k.changing.RLock()
	defer k.changing.RUnlock()
	return k.ring.Verify(keyring.PeerProofs, message, proof, leastTerm)
}
