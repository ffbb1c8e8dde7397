package unseal

import (
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
)

// Wrap returns a keyring wrapped by a new root key, or by the present one when that is nil. A nil
// keyring stands for the present one.
func (k *Keys) Wrap(ring *keyring.Keyring, root *secret.Bytes) ([]byte, error) {
	k.changing.RLock()
	defer k.changing.RUnlock()
	if ring == nil {
		ring = k.ring
	}
	if root == nil {
		root = k.root
	}
	return ring.Wrap(root)
}
