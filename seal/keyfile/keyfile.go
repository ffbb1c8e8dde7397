// Package keyfile is the seal that encrypts with a key in a local file.
package keyfile

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/crypto/xaes"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/textfile"
	"github.com/conclave-secrets/conclave/seal"
)

// Seal implements seal.Wrapper. A blob is a nonce and the XAES-256-GCM ciphertext.
type Seal struct {
	// Path is the key file. It must not be inside DataDir, also not through a link.
	Path, DataDir string
}

// Wrap implements seal.Wrapper.
func (s Seal) Wrap(_ context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	aead, version, err := s.load()
	if err != nil {
		return seal.Wrapped{}, err
	}
	nonce := make([]byte, xaes.NonceSize)
	_, _ = rand.Read(nonce)
	return seal.Wrapped{Version: version, Blob: aead.Seal(bytes.Clone(nonce), nonce, seed.Expose(), []byte(b.String()))}, nil
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(_ context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	aead, _, err := s.load()
	if err != nil {
		return nil, err
	}
	if len(w.Blob) < xaes.NonceSize {
		return nil, seal.ErrWrongKey
	}
	seed, err := aead.Open(nil, w.Blob[:xaes.NonceSize], w.Blob[xaes.NonceSize:], []byte(b.String()))
	if err != nil {
		return nil, seal.ErrWrongKey
	}
	return secret.Own(seed), nil
}

// load returns the cipher of the key file, and a fingerprint of the key.
func (s Seal) load() (*xaes.AEAD, string, error) {
	content, err := s.read()
	defer secret.Wipe(content)
	if err != nil {
		return nil, "", err
	}
	key := parse(content)
	defer secret.Wipe(key)
	if key == nil {
		return nil, "", fault.New(fault.Denied, "%s must contain 32 random bytes: raw, in hexadecimal or in base64; create it with 'openssl rand -hex 32'", s.Path)
	}
	derived, err := hkdf.Key(sha256.New, key, nil, "conclave key file", seal.KeySize+8)
	if err != nil {
		return nil, "", err
	}
	defer secret.Wipe(derived)
	aead, err := xaes.New(derived[:seal.KeySize])
	return aead, hex.EncodeToString(derived[seal.KeySize:]), err
}

func (s Seal) read() ([]byte, error) {
	f, err := os.OpenFile(s.Path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a named pipe must not block
	if err != nil {
		return nil, fault.New(fault.Unavailable, "cannot read the key file: %v", err)
	}
	defer f.Close()
	info, err := f.Stat()
	switch {
	case err != nil || !info.Mode().IsRegular():
		return nil, fault.New(fault.Unavailable, "%s is not a regular file", s.Path)
	case info.Mode().Perm()&0o027 != 0: // Kubernetes and systemd grant access through the group bits
		return nil, fault.New(fault.Denied, "%s is accessible to other users; run: chmod 400 %[1]s", s.Path)
	case s.inDataDir():
		return nil, fault.New(fault.Denied, "%s is inside data_dir, so every copy of the data would include its key; move it", s.Path)
	}
	content, err := io.ReadAll(io.LimitReader(f, 511))
	if err != nil {
		return content, fault.New(fault.Unavailable, "cannot read the key file: %v", err)
	}
	return content, nil
}

func (s Seal) inDataDir() bool {
	dir, err := filepath.EvalSymlinks(s.DataDir)
	if err != nil {
		return false
	}
	path, _ := filepath.EvalSymlinks(s.Path) // it was just opened
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// parse returns the key in a file, or nil. It rejects 32 printable characters, which are a password
// or half a key: random bytes look like that once in 10^13 files.
func parse(content []byte) []byte {
	key := bytes.Clone(content)
	if len(content) != seal.KeySize || !bytes.ContainsFunc(content, func(r rune) bool { return r > '~' || r < ' ' && r != '\n' && r != '\r' }) {
		text := bytes.TrimSpace(textfile.UTF8(content))
		var err error
		if key, err = hex.AppendDecode(key[:0], text); err != nil {
			key, err = base64.StdEncoding.AppendDecode(key[:0], text)
		}
		if err != nil {
			return nil
		}
	}
	if len(key) != seal.KeySize || bytes.Count(key, key[:1]) == len(key) {
		return nil
	}
	return key
}
