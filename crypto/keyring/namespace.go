package keyring

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"strings"
	"sync"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/crypto/xaes"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// A sealed value:
//
//	1 | key term, 4 bytes | nonce, 24 bytes | XAES-256-GCM of the plaintext | tag, 16 bytes
//
// Its associated data are format and term as written, cluster and namespace with their lengths, and
// the sealed name.
const (
	formatClear  = 0 // written and read only while the cure "sealing" is off
	formatSealed = 1
	headerSize   = 1 + 4
)

// NameSize is the size of a sealed name.
const NameSize = sha256.Size

// Namespace seals and opens the records of one namespace. Making one costs an HKDF for each key
// term, so callers keep it; it is safe for many goroutines.
type Namespace struct {
	terms   []*xaes.Shared // of key term i+1
	context []byte         // cluster and namespace, as they stand in associated data
	macs    sync.Pool      // of *mac
	scratch sync.Pool      // of *[]byte, for associated data
}

// Namespace returns the sealer of the root namespace, "", or of another one that is opened by the
// keyring alone.
func (k *Keyring) Namespace(id string) *Namespace { return k.Tenant(id, nil) }

// Tenant returns the sealer of a namespace that has a secret of its own besides the keyring.
// Without that secret nobody can open what it has sealed, whoever has the root key.
func (k *Keyring) Tenant(id string, own *secret.Bytes) *Namespace {
	n := &Namespace{context: appendParts(nil, k.cluster, id)}
	mixed := func(key []byte, use string) []byte {
		if own.Len() == 0 {
			return expand(key, use, k.cluster, id)
		}
		both := append(append(make([]byte, 0, len(key)+own.Len()), key...), own.Expose()...)
		defer secret.Wipe(both)
		return expand(both, "tenant "+use, k.cluster, id)
	}
	for i := range int(k.Term()) {
		key := mixed(k.exposed()[(i+1)*keySize:][:keySize], "value")
		aead, err := xaes.NewShared(key)
		if err != nil {
			panic(err) // the key has the right size
		}
		secret.Wipe(key)
		n.terms = append(n.terms, aead)
	}
	nameKey := mixed(k.permanent(), "name")
	n.macs.New = func() any { return newMAC(nameKey) }
	n.scratch.New = func() any { b := make([]byte, 0, 256); return &b }
	return n
}

// mac is HMAC-SHA-256 with its key absorbed, and room for input and output, which would else be
// allocated at each call.
type mac struct {
	hash  hash.Hash
	input []byte
}

func newMAC(key []byte) *mac {
	m := &mac{hash: hmac.New(sha256.New, key), input: make([]byte, 0, 128)}
	m.hash.Reset() // the first Reset stores the state after the key
	return m
}

// Name returns the sealed name of a path: the name of its parent and its last segment under
// HMAC-SHA-256. So nobody without the key can tell a path from its name, nor which names are
// neighbours.
func (n *Namespace) Name(path string) [NameSize]byte {
	m := n.macs.Get().(*mac)
	var parent [NameSize]byte
	for rest, more := path, true; more; {
		var segment string
		segment, rest, more = strings.Cut(rest, "/")
		m.input = append(append(m.input[:0], parent[:]...), segment...)
		m.hash.Reset()
		_, _ = m.hash.Write(m.input)
		m.input = m.hash.Sum(m.input[:0])
		copy(parent[:], m.input)
	}
	n.macs.Put(m)
	if inject.Off("sealing") {
		copy(parent[:], path[max(0, len(path)-NameSize+8):]) // legible, and by its last 8 bytes still unique
	}
	return parent
}

// Seal encrypts the value stored under a sealed name. Opening it takes the same cluster, namespace
// and name.
func (n *Namespace) Seal(name, plaintext []byte) []byte {
	out := make([]byte, headerSize, headerSize+xaes.NonceSize+len(plaintext)+xaes.Overhead)
	out[0] = formatSealed
	binary.BigEndian.PutUint32(out[1:], uint32(len(n.terms)))
	if inject.Off("sealing") {
		out[0] = formatClear
		return append(out, plaintext...)
	}
	ad := n.associated(out, name)
	out = n.terms[len(n.terms)-1].Seal(out, plaintext, *ad)
	n.scratch.Put(ad)
	return out
}

// Open decrypts what Seal returned. It fails with fault.Internal: a record that does not open is
// damage or forgery, and nothing the caller asked for.
func (n *Namespace) Open(name, sealed []byte) ([]byte, error) { return n.AppendOpen(nil, name, sealed) }

// AppendOpen is Open that appends the plaintext to dst.
func (n *Namespace) AppendOpen(dst, name, sealed []byte) ([]byte, error) {
	if inject.Off("sealing") && len(sealed) >= headerSize && sealed[0] == formatClear {
		return append(dst, sealed[headerSize:]...), nil
	}
	if len(sealed) < headerSize+xaes.NonceSize+xaes.Overhead || sealed[0] != formatSealed {
		return nil, fault.New(fault.Internal, "a stored record is damaged or was written by a newer version")
	}
	header := sealed[:headerSize]
	term := binary.BigEndian.Uint32(header[1:])
	if term == 0 || uint64(term) > uint64(len(n.terms)) {
		return nil, fault.New(fault.Internal, "a stored record uses key term %d, but the newest known term is %d", term, len(n.terms))
	}
	ad := n.associated(header, name)
	plaintext, err := n.terms[term-1].Open(dst, sealed[headerSize:], *ad)
	n.scratch.Put(ad)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "a stored record failed authentication: it is damaged or stored under the wrong name")
	}
	return plaintext, nil
}

// TermOf returns the key term of what Seal returned, 0 if it is too short to have one.
func TermOf(sealed []byte) uint32 {
	if len(sealed) < headerSize {
		return 0
	}
	return binary.BigEndian.Uint32(sealed[1:])
}

// associated returns associated data in a buffer of the pool.
func (n *Namespace) associated(header, name []byte) *[]byte {
	ad := n.scratch.Get().(*[]byte)
	*ad = append(append(append((*ad)[:0], header...), n.context...), name...)
	return ad
}
