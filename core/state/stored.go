package state

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// Cipher decrypts and encrypts the stored records of one namespace without a view: those of a
// snapshot, and those of a namespace whose keys are not in the state yet.
type Cipher struct{ home *home }

// NewCipher returns the cipher of a namespace. Own is the value of its record below KeysPrefix, and
// nil for the root namespace.
func NewCipher(ring *keyring.Keyring, id string, own []byte) Cipher {
	key := secret.Copy(own)
	defer key.Wipe()
	return Cipher{newHome(id, nil, ring.Tenant(id, key))}
}

// Name returns the stored name of a path.
func (c Cipher) Name(path string) fsm.Name { return fsm.Sealed(c.home.keys.Load().Name(path)) }

// Decrypt opens a stored record. Its value lies in the buffer if that has room.
func (c Cipher) Decrypt(buffer []byte, name fsm.Name, value []byte) (path string, r engine.Record, err error) {
	_, sealed := promotions{}.split(value, 0)
	plain, err := c.home.appendOpen(buffer[:0], name, sealed)
	if err != nil {
		return "", r, err
	}
	return decode(plain)
}

// Encrypt returns the change that stores a record.
func (c Cipher) Encrypt(path string, r *engine.Record) fsm.Change {
	name, plain := c.Name(path), encode(path, r)
	defer secret.Wipe(plain)
	return fsm.Change{Name: name, Value: c.home.seal(name, plain)}
}

// NamespaceOf returns the ID of the namespace that a stored value belongs to.
func NamespaceOf(value []byte) string {
	_, sealed := promotions{}.split(value, 0)
	return homeOf(sealed)
}

// PutStored buffers a change that is encrypted already.
func (t *Tx) PutStored(c fsm.Change) { t.open = append(t.open, c) }

// A parked record was restored from another cluster while its namespace was sealed, and is still
// encrypted by that cluster's keyring. It is stored as a record of a namespace that never has keys,
// so no node tries to open it:
//
//	2 | ParkedID, 12 bytes | 4 | 00000001, in place of a key term | the value in the other cluster
//
// It is kept while a record below SealsPrefix lists its ParkedID.
var parkedHeader = []byte{4, 0, 0, 0, 1}

// ParkedID returns the ID under which the records of a namespace are parked.
func ParkedID(id string) string {
	sum := sha256.Sum256([]byte("parked " + id))
	return hex.EncodeToString(sum[:idSize])
}

// Park returns the parked form of a stored value. A parked value stays as it is.
func Park(value []byte) []byte {
	_, sealed := promotions{}.split(value, 0)
	if _, parked := Unpark(sealed); parked {
		return slices.Clone(sealed)
	}
	id, _ := hex.DecodeString(ParkedID(homeOf(sealed)))
	return slices.Concat([]byte{formatTenant}, id, parkedHeader, sealed)
}

// Unpark returns the value that a parked record had in the other cluster.
func Unpark(value []byte) (original []byte, parked bool) {
	_, sealed := promotions{}.split(value, 0)
	const start = 1 + idSize
	if len(sealed) <= start+len(parkedHeader) || sealed[0] != formatTenant || sealed[start] != parkedHeader[0] {
		return nil, false
	}
	return sealed[start+len(parkedHeader):], true
}

// IsLocal reports whether a record of the root namespace is never replicated to a follower cluster.
func IsLocal(path string) bool { return among(own[:], path) }
