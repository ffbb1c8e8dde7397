package seal

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// MaxFileSize bounds a marshaled File.
const MaxFileSize = 128 << 10

const fileFormat = 1

// File is a node's copy of a root key, which one seal can decrypt. It holds no public key, so
// nothing that is planted in it can receive a later root key. It is stored as JSON:
//
//	{"format":1,"cluster":"8f1c...","node":"n1","seal":"kms","key":"arn:aws:kms:...","key_version":"",
//	 "encrypted_seed":"AQID...","generation":2,"encrypted_root_key":"k3Jq...","checksum":"5be0..."}
type File struct {
	Format int `json:"format"`
	Binding
	Wrapped
	// Generation is that of the key shares with the same root key.
	Generation uint32 `json:"generation"`
	// RootKey is encrypted to the HPKE key that derives from the seed. All fields above are
	// authenticated with it.
	RootKey []byte `json:"encrypted_root_key"`
	// Checksum tells damage from a wrong key, without a request to the KMS.
	Checksum string `json:"checksum"`
}

// Protect encrypts a root key with the seed, and wipes the seed so that it is used once.
func (s *Seed) Protect(root *secret.Bytes, generation uint32) (*File, error) {
	defer s.Wipe()
	if s.secret.Len() != KeySize {
		return nil, fault.New(fault.Internal, "a seed was used twice")
	}
	receiver, err := ReceiverOf(s.secret)
	if err != nil {
		return nil, err
	}
	f := &File{Format: fileFormat, Binding: s.Binding, Wrapped: s.Wrapped, Generation: generation}
	if f.RootKey, err = HandOver(root, receiver.PublicKey(), f.info()); err != nil {
		return nil, err
	}
	f.Checksum = f.sum()
	return f, nil
}

func (f *File) info() []byte {
	return fmt.Appendf(nil, "%s %d %d %x %x %x", f.Binding, f.Format, f.Generation, f.Key, f.Version, sha256.Sum256(f.Blob))
}

func (f *File) sum() string {
	sum := sha256.Sum256(append(f.info(), f.RootKey...))
	return hex.EncodeToString(sum[:])
}

// Marshal returns the stored form.
func (f *File) Marshal() ([]byte, error) {
	b, err := json.Marshal(f)
	return append(b, '\n'), err
}

// ParseFile reads a file, and checks that it is meant for a binding. An error continues a sentence
// that begins with the name of the file.
func ParseFile(data []byte, b Binding) (*File, error) {
	f, d := new(File), json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	err := d.Decode(f)
	switch {
	case f.Format > fileFormat:
		return nil, fault.New(fault.Invalid, "was written by a newer version")
	case err != nil || d.More() || len(data) > MaxFileSize || f.Format != fileFormat || f.Checksum != f.sum():
		return nil, fault.New(fault.Invalid, "is damaged or was altered")
	case f.Cluster != b.Cluster:
		return nil, fault.New(fault.Invalid, "belongs to another cluster")
	case f.Binding != b:
		return nil, fault.New(fault.Invalid, "belongs to another node or seal")
	}
	return f, nil
}

// Open returns the root key. The caller wipes it.
func (f *File) Open(ctx context.Context, w Wrapper) (*secret.Bytes, error) {
	seed, err := w.Unwrap(ctx, f.Wrapped, f.Binding)
	if err != nil {
		return nil, err
	}
	defer seed.Wipe()
	if seed.Len() != KeySize {
		return nil, ErrWrongKey
	}
	receiver, err := ReceiverOf(seed)
	if err != nil {
		return nil, err
	}
	root, err := receiver.Open(f.info(), f.RootKey)
	if err != nil {
		return nil, fault.New(fault.Invalid, "the decrypted seed does not match the encrypted root key")
	}
	return root, nil
}
