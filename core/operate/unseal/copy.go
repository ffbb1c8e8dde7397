package unseal

import "github.com/conclave-secrets/conclave/crypto/keyring"

// Ring returns a copy of the keyring, which opens archives of this cluster. The caller wipes it.
func (k *Keys) Ring() *keyring.Keyring {
	k.changing.RLock()
	defer k.changing.RUnlock()
	return k.ring.Copy()
}
