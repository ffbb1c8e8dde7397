// Package snapshottest turns a real snapshot of Vault into plaintext entries, and entries into a
// snapshot, so that tests can change and multiply them.
package snapshottest

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/conclave-secrets/conclave/importer/vaultsnapshot"
)

// Entries is a vaultsnapshot.Storage in a map.
type Entries map[string][]byte

// Paths implements vaultsnapshot.Storage.
func (e Entries) Paths() []string { return slices.Sorted(maps.Keys(e)) }

// Get implements vaultsnapshot.Storage.
func (e Entries) Get(path string) ([]byte, error) { return e[path], nil }

// Decrypt returns the entries that Vault's keyring encrypts.
func Decrypt(t testing.TB, file []byte, keys []string) Entries {
	t.Helper()
	archive, err := vaultsnapshot.Read(bytes.NewReader(file))
	check(t, err)
	var seal vaultsnapshot.UnsealKeys
	for _, key := range keys {
		check(t, seal.Add([]byte(key)))
	}
	storage, err := archive.Unseal(t.Context(), &seal)
	check(t, err)
	entries := Entries{}
	for _, path := range storage.Paths() {
		if value, err := storage.Get(path); err == nil {
			entries[path] = value
		}
	}
	return entries
}

// key is the seal key, the root key and the only key in the keyring.
var key [32]byte

// UnsealKey returns the only unseal key of the snapshots that this package writes.
func UnsealKey() string { return hex.EncodeToString(key[:]) }

func encrypt(prefix, plaintext []byte, path string) []byte {
	block, _ := aes.NewCipher(key[:])             // the size is valid
	gcm, _ := cipher.NewGCMWithRandomNonce(block) // the cipher is AES
	return gcm.Seal(prefix, nil, plaintext, []byte(path))
}

func field(to []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(to, number, protowire.BytesType), value)
}

// Encrypted returns the entries as Vault stores them, with those of the seal.
func (e Entries) Encrypted() Entries {
	encoded := base64.StdEncoding.EncodeToString(key[:])
	stored := maps.Clone(e)
	stored["core/keyring"] = fmt.Appendf(nil, `{"Keys":[{"Term":1,"Value":%q}]}`, encoded)
	for path, value := range stored {
		stored[path] = encrypt([]byte{0, 0, 0, 1, 2}, value, path)
	}
	stored["core/seal-config"] = []byte(`{"type":"shamir","secret_threshold":1}`)
	stored["core/hsm/barrier-unseal-keys"] = field(nil, 1, encrypt(nil, fmt.Appendf(nil, "[%q]", encoded), ""))
	return stored
}

// State returns the state.bin of encrypted entries.
func (e Entries) State() (state []byte) {
	for _, path := range e.Paths() {
		state = protowire.AppendBytes(state, field(field(nil, 1, []byte(path)), 2, e[path]))
	}
	return state
}

// Pack returns a snapshot with valid checksums.
func Pack(t testing.TB, state []byte) []byte {
	t.Helper()
	meta := []byte(`{"Version":1,"Index":1}`)
	sums := fmt.Appendf(nil, "%x  meta.json\n%x  state.bin\n", sha256.Sum256(meta), sha256.Sum256(state))
	files := Entries{"meta.json": meta, "state.bin": state, "SHA256SUMS": sums, "SHA256SUMS.sealed": field(nil, 1, encrypt(nil, sums, ""))}
	var file bytes.Buffer
	zipped, err := gzip.NewWriterLevel(&file, gzip.HuffmanOnly)
	check(t, err)
	w := tar.NewWriter(zipped)
	for _, name := range files.Paths() {
		check(t, w.WriteHeader(&tar.Header{Name: name, Size: int64(len(files[name])), ModTime: time.Now().Truncate(time.Second)}))
		_, err := w.Write(files[name])
		check(t, err)
	}
	check(t, w.Close())
	check(t, zipped.Close())
	return file.Bytes()
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
