// Package keyring holds the keys under which the cluster's records are sealed, and seals and opens
// them.
//
// A keyring is 32 permanent bytes, from which the keys of names come, and 32 bytes for each key
// term, from which the keys of values come: one key per namespace and purpose, by HKDF. Rotation
// adds a term, so new values are sealed under new keys while old ones stay readable and no record
// changes its name. The keyring itself travels wrapped by the root key, which exists in memory
// only.
package keyring

import (
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/crypto/xaes"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const keySize = 32

// wrapFormat is the first byte of a wrapped keyring:
//
//	1 | nonce, 24 bytes | XAES-256-GCM of the permanent bytes and the terms, oldest first | tag, 16 bytes
//
// The keyring of a follower cluster is that of its primary, and names the cluster that created it:
//
//	2 | length, 1 byte | id of that cluster | nonce, and the rest as above
const (
	wrapFormat    = 1
	foreignFormat = 2
)

// Keyring is immutable until Wipe and safe for many goroutines.
type Keyring struct {
	cluster string
	keys    *secret.Bytes // permanent bytes, then each term's
	// foreign says that the cluster which holds the keyring may not be the one that created it.
	foreign bool
}

// New returns a fresh keyring with key term 1.
func New(cluster string) *Keyring {
	return &Keyring{cluster: cluster, keys: extended(nil)}
}

// Rotate returns a keyring with one more key term, under which everything is sealed from then on.
// The old keyring stays valid and is wiped on its own.
func (k *Keyring) Rotate() *Keyring {
	return &Keyring{k.cluster, extended(k.exposed()), k.foreign}
}

// extended copies keys and adds a random one; an empty keyring gets its permanent bytes too.
func extended(keys []byte) *secret.Bytes {
	b := make([]byte, max(len(keys), keySize)+keySize)
	_, _ = rand.Read(b[copy(b, keys):])
	return secret.Own(b)
}

// Later opens a later form of the keyring, which has more terms or another root key.
func (k *Keyring) Later(root *secret.Bytes, wrapped []byte) (*Keyring, error) {
	return Unwrap(root, k.cluster, wrapped)
}

// Term is the newest key term, under which values are sealed.
func (k *Keyring) Term() uint32 { return uint32(len(k.exposed())/keySize - 1) }

// exposed panics after Wipe: keys of zeros must never seal anything.
func (k *Keyring) exposed() []byte {
	if k.keys.Len() == 0 {
		panic("keyring: used after Wipe")
	}
	return k.keys.Expose()
}

func (k *Keyring) permanent() []byte { return k.exposed()[:keySize] }

// Wipe forgets the keys. No other method may run at the same time or afterwards; namespaces taken
// before go on working for whoever still holds them.
func (k *Keyring) Wipe() { k.keys.Wipe() }

// Wiped reports whether the keys are forgotten.
func (k *Keyring) Wiped() bool { return k.keys.Len() == 0 }

// Wrap seals the keyring under the root key.
func (k *Keyring) Wrap(root *secret.Bytes) ([]byte, error) {
	aead, err := wrapper(root, k.cluster)
	if err != nil {
		return nil, err
	}
	header := []byte{wrapFormat}
	if k.foreign {
		header = append([]byte{foreignFormat, byte(len(k.cluster))}, k.cluster...)
	}
	nonce := make([]byte, xaes.NonceSize)
	_, _ = rand.Read(nonce)
	return aead.Seal(slices.Concat(header, nonce), nonce, k.exposed(), header), nil
}

// Origin returns the cluster that created a wrapped keyring, given the one that holds it.
func Origin(holder string, wrapped []byte) string {
	cluster, _ := origin(holder, wrapped)
	return cluster
}

func origin(holder string, wrapped []byte) (cluster string, header int) {
	if len(wrapped) < 2 || wrapped[0] != foreignFormat {
		return holder, 1
	}
	header = min(2+int(wrapped[1]), len(wrapped))
	return string(wrapped[2:header]), header
}

// Unwrap opens what Wrap returned. A wrong root key, another cluster or an altered byte is
// fault.Invalid.
func Unwrap(root *secret.Bytes, cluster string, wrapped []byte) (*Keyring, error) {
	cluster, header := origin(cluster, wrapped)
	aead, err := wrapper(root, cluster)
	if err != nil {
		return nil, err
	}
	if len(wrapped) > 0 && wrapped[0] > foreignFormat {
		return nil, fault.New(fault.Precondition, "the keyring was written by a newer version; upgrade this node")
	}
	if len(wrapped) < header+xaes.NonceSize || wrapped[0] < wrapFormat {
		return nil, fault.New(fault.Invalid, "this is not a wrapped keyring")
	}
	nonce, sealed := wrapped[header:header+xaes.NonceSize], wrapped[header+xaes.NonceSize:]
	keys, err := aead.Open(nil, nonce, sealed, wrapped[:header])
	if err != nil || len(keys) < 2*keySize || len(keys)%keySize != 0 {
		return nil, fault.Wrap(err, fault.Invalid,
			"the root key cannot decrypt the keyring: it belongs to another cluster or generation, or the keyring is damaged")
	}
	return &Keyring{cluster, secret.Own(keys), wrapped[0] == foreignFormat}, nil
}

func wrapper(root *secret.Bytes, cluster string) (*xaes.AEAD, error) {
	if root.Len() != keySize {
		return nil, fault.New(fault.Invalid, "a root key must have %d bytes", keySize)
	}
	key := expand(root.Expose(), "wrap", cluster)
	defer secret.Wipe(key)
	return xaes.New(key)
}

// expand is HKDF-Expand (RFC 5869) of a key that is uniformly random already. The parts are written
// with their lengths, so that no two lists of parts give the same key.
func expand(key []byte, use string, parts ...string) []byte {
	info := appendParts([]byte("conclave keyring 1 "+use), parts...)
	out, err := hkdf.Expand(sha256.New, key, string(info), keySize)
	if err != nil {
		panic(err) // only for outputs of more than 255 hashes
	}
	return out
}

func appendParts(b []byte, parts ...string) []byte {
	for _, p := range parts {
		b = binary.BigEndian.AppendUint32(b, uint32(len(p)))
		b = append(b, p...)
	}
	return b
}
