// Package cache stores values in one age file, whose passphrase is a random key in another file.
package cache

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"filippo.io/age"

	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const (
	keySize = 32
	// workFactor is minimal, because the key cannot be guessed.
	workFactor = 1
	format     = 1
)

// Entry is the response to one query.
type Entry struct {
	Query render.Query
	// Path is that of the request.
	Path    string
	Version uint32
	// Secret is the conclavev1.GetResponse of a versioned secret. Any other secret has Data.
	Secret, Data []byte
}

// Contents are those of a cache.
type Contents struct {
	Format           int
	App              string
	CheckedIn, Until time.Time
	// Paths are those of agent.Options.
	Paths   []string
	Entries []Entry
}

// Key encrypts a cache.
type Key []byte

// NewKey returns a random key.
func NewKey() Key { return Key(rand.Text() + rand.Text()) }

// ReadKey reads a key file.
func ReadKey(name string) (Key, error) {
	key, err := textfile.MaxDocument.ReadFile(name)
	if err == nil && len(key) < keySize {
		return nil, fmt.Errorf("%s has fewer than %d bytes", name, keySize)
	}
	return key, err
}

// ID names the cache in the cluster. Hostnames and paths are not unique.
func (k Key) ID() string {
	return fmt.Sprintf("%.12x", sha256.Sum256(append([]byte("cache ID "), k...)))
}

// Encrypt returns the bytes of a cache file.
func (k Key) Encrypt(c Contents) ([]byte, error) {
	recipient, err := age.NewScryptRecipient(hex.EncodeToString(k))
	if err != nil {
		return nil, err
	}
	recipient.SetWorkFactor(workFactor)
	var file bytes.Buffer
	w, err := age.Encrypt(&file, recipient)
	if err != nil {
		return nil, err
	}
	c.Format = format
	err = cmp.Or(json.NewEncoder(w).Encode(c), w.Close())
	return file.Bytes(), err
}

// errDamaged replaces the errors of parsers, which can quote their input.
var errDamaged = errors.New("it is damaged, or has another key")

// Decrypt verifies the whole file before it returns anything.
func (k Key) Decrypt(file []byte) (c Contents, err error) {
	identity, err := age.NewScryptIdentity(hex.EncodeToString(k))
	if err != nil {
		return c, err
	}
	identity.SetMaxWorkFactor(workFactor)
	r, err := age.Decrypt(bytes.NewReader(file), identity)
	if err != nil {
		return c, errDamaged
	}
	if text, err := io.ReadAll(r); err != nil || json.Unmarshal(text, &c) != nil {
		return Contents{}, errDamaged
	}
	if c.Format != format {
		return Contents{}, errors.New("a later version of Conclave wrote it")
	}
	return c, nil
}
