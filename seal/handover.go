package seal

import (
	"crypto/hpke"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The suite is hybrid, so that a recorded handover stays closed to a quantum computer.
var (
	kem  = hpke.MLKEM768X25519()
	kdf  = hpke.HKDFSHA256()
	aead = hpke.AES256GCM()
)

// Receiver is a key to which an unsealed member hands the root key, or a namespace its own. It
// lives in memory only.
type Receiver struct{ key hpke.PrivateKey }

// NewReceiver returns a receiver with a new key.
func NewReceiver() (*Receiver, error) {
	key, err := kem.GenerateKey()
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot generate a key to receive the root key")
	}
	return &Receiver{key}, nil
}

// ReceiverOf returns the receiver whose key comes from a root key. What is sealed to it takes the
// shares of that root key to open.
func ReceiverOf(root *secret.Bytes) (*Receiver, error) {
	key, err := kem.DeriveKeyPair(root.Expose())
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot derive a key from the shares")
	}
	return &Receiver{key}, nil
}

// PublicKey is what the other member needs for HandOver. Who asks for the root key proves by
// signing it.
func (r *Receiver) PublicKey() []byte { return r.key.PublicKey().Bytes() }

// Open returns the root key that HandOver sealed. Info must be the same on both ends.
func (r *Receiver) Open(info, sealed []byte) (*secret.Bytes, error) {
	root, err := hpke.Open(r.key, kdf, aead, info, sealed)
	if err != nil || len(root) != KeySize {
		secret.Wipe(root)
		return nil, fault.Wrap(err, fault.Invalid, "the received root key is not valid for this node and request; try again")
	}
	return secret.Own(root), nil
}

// HandOver seals the root key to a receiver. Info names the occasion: cluster, epoch, receiver, its
// incarnation and a nonce; the receiver opens the key for no other.
func HandOver(root *secret.Bytes, publicKey, info []byte) ([]byte, error) {
	if root.Len() != KeySize {
		return nil, fault.New(fault.Invalid, "a root key must have %d bytes", KeySize)
	}
	to, err := kem.NewPublicKey(publicKey)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "cannot read the public key of the root key's receiver")
	}
	sealed, err := hpke.Seal(to, kdf, aead, info, root.Expose())
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot encrypt the root key to its receiver")
	}
	return sealed, nil
}
