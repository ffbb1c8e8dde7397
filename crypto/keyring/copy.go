package keyring

import (
	"crypto/subtle"

	"github.com/conclave-secrets/conclave/crypto/secret"
)

// Copy returns the same keys, which are wiped on their own.
func (k *Keyring) Copy() *Keyring { return &Keyring{k.cluster, secret.Copy(k.exposed()), k.foreign} }

// Foreign returns a copy for another cluster to hold.
func (k *Keyring) Foreign() *Keyring { return &Keyring{k.cluster, secret.Copy(k.exposed()), true} }

// Shared returns how many key terms two keyrings have in common, from the first on. It is 0 for
// keyrings of different origin.
func (k *Keyring) Shared(other *Keyring) uint32 {
	a, b := k.exposed(), other.exposed()
	same := 0
	for at := 0; at < min(len(a), len(b)) && subtle.ConstantTimeCompare(a[at:at+keySize], b[at:at+keySize]) == 1; at += keySize {
		same++
	}
	return uint32(max(same, 1) - 1) // the permanent bytes are no term
}
