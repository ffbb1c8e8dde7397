// Package vaultsnapshot reads what Vault's API hides from a snapshot of its Raft storage.
//
// Read checks the file, Archive.Unseal opens the keyring, and Load extracts the keys and
// credentials from the resulting Storage. Everything stays in memory. Entries contain working
// tokens, so an error names an entry's path and never wraps the error of a decoder.
package vaultsnapshot

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"
)

// maxEntry is far above Vault's default limit of 1 MiB.
const maxEntry = 64 << 20

const saveAgain = "create one with `vault operator raft snapshot save FILE`, and copy it as a binary file"

var (
	errNotSnapshot = errors.New("the file is not a Raft snapshot of Vault; " + saveAgain)
	errTruncated   = errors.New("the snapshot is truncated; " + saveAgain)
	errDamaged     = errors.New("the snapshot is damaged; " + saveAgain)
)

// unsupported rejects a layout that no test covers.
func unsupported(layout, advice string) error {
	return fmt.Errorf("the snapshot has an unsupported layout: %s; %s", layout, advice)
}

const (
	withoutSnapshot = "import without --snapshot"
	migrateSeal     = "recovery keys cannot decrypt it, so migrate Vault to unseal keys: set disabled = \"true\" in its seal block, restart it, " +
		"enter the recovery keys with `vault operator unseal -migrate`, and save a new snapshot, which those keys then decrypt"
)

// Archive is a snapshot whose entries are still encrypted.
type Archive struct {
	// Time is when the snapshot was saved.
	Time time.Time
	// SealType is "shamir", "transit" or "awskms". Threshold is the number of unseal keys.
	SealType  string
	Threshold int

	entries          map[string][]byte
	sums, sealedSums []byte
}

// Read reads a whole snapshot and verifies its checksums.
func Read(r io.Reader) (*Archive, error) {
	a := &Archive{entries: map[string][]byte{}}
	err := a.unpack(r)
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable || errors.Is(err, errNotSnapshot) {
		return nil, err
	}
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return nil, errTruncated
	case err != nil:
		return nil, errDamaged
	}
	if err := a.readSealConfig(); err != nil {
		return nil, err
	}
	return a, nil
}

func (a *Archive) unpack(r io.Reader) error {
	unzipped, err := gzip.NewReader(r)
	if errors.Is(err, gzip.ErrHeader) {
		return errNotSnapshot
	}
	if err != nil {
		return err
	}
	files, lines := tar.NewReader(unzipped), map[string][]byte{}
	for {
		header, err := files.Next()
		if err == io.EOF {
			break
		}
		if errors.Is(err, tar.ErrHeader) && len(lines) == 0 {
			return errNotSnapshot
		}
		if err != nil {
			return err
		}
		if lines[header.Name] != nil {
			return errDamaged
		}
		sum := sha256.New()
		if err := a.readFile(header, io.TeeReader(files, sum)); err != nil {
			return err
		}
		lines[header.Name] = fmt.Appendf(nil, "%x  %s\n", sum.Sum(nil), header.Name)
	}
	if _, err := readLimited(unzipped); err != nil { // gzip's checksum is at the end
		return err
	}
	if len(lines) < 4 {
		return io.ErrUnexpectedEOF
	}
	if !bytes.Contains(a.sums, lines["meta.json"]) || !bytes.Contains(a.sums, lines["state.bin"]) {
		return errDamaged
	}
	return nil
}

func (a *Archive) readFile(header *tar.Header, r io.Reader) (err error) {
	switch header.Name {
	case "meta.json":
		text, err := readLimited(r)
		if err != nil {
			return err
		}
		var meta struct{ Version int }
		if json.Unmarshal(text, &meta) != nil || meta.Version != 1 {
			return errNotSnapshot
		}
		a.Time = header.ModTime
	case "state.bin":
		err = a.readEntries(bufio.NewReader(r))
	case "SHA256SUMS":
		a.sums, err = readLimited(r)
	case "SHA256SUMS.sealed":
		a.sealedSums, err = readLimited(r)
	default:
		err = errNotSnapshot
	}
	return err
}

// readEntries reads protobuf messages with a path and a value, each after its length.
func (a *Archive) readEntries(r *bufio.Reader) error {
	for {
		size, err := binary.ReadUvarint(r)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if size > maxEntry {
			return errDamaged
		}
		encoded := make([]byte, size)
		if _, err := io.ReadFull(r, encoded); err != nil {
			return err
		}
		entry := message(encoded)
		if !entry.valid() {
			return errDamaged
		}
		a.entries[string(entry.field(1))] = entry.field(2)
	}
}

func (a *Archive) readSealConfig() error {
	var config struct {
		Type      string
		Threshold int `json:"secret_threshold"`
	}
	switch {
	case json.Unmarshal(a.entries["core/seal-config"], &config) != nil:
		return unsupported("it has no seal configuration", withoutSnapshot)
	case config.Type != "shamir" && config.Type != "transit" && config.Type != "awskms":
		return unsupported(fmt.Sprintf("a seal of type %.32q", config.Type), migrateSeal)
	case a.entries[rootKeyPath] == nil:
		return unsupported("unseal keys that are shares of the root key", "run `vault operator rekey`, and save a new snapshot")
	case config.Threshold < 1 || config.Threshold > 255:
		return errDamaged
	}
	a.SealType, a.Threshold = config.Type, config.Threshold
	return nil
}

func (a *Archive) paths() []string { return slices.Sorted(maps.Keys(a.entries)) }

func readLimited(r io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxEntry+1))
	if len(data) > maxEntry {
		return nil, errDamaged
	}
	return data, err
}
