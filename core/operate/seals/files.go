package seals

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/seal"
)

// fileName is the name of a file, such as "kms.2.5d41402a.9f86d081e4c2a7b0". It includes a
// fingerprint of the root key, because two attempts at a rekey have the same generation, and a node
// cannot know which of them will commit.
type fileName struct {
	seal       string
	generation uint32
	id, root   string
}

func nameOf(a *peerv1.ApprovedSeal, generation uint32, root *secret.Bytes) fileName {
	mac := hmac.New(sha256.New, root.Expose())
	_, _ = mac.Write([]byte("conclave root key fingerprint"))
	return fileName{a.Name, generation, a.Id, hex.EncodeToString(mac.Sum(nil)[:8])}
}

func (n fileName) String() string {
	return fmt.Sprintf("%s.%d.%s.%s", n.seal, n.generation, n.id, n.root)
}

// splitName returns the zero value for the name of any other file.
func splitName(name string) fileName {
	parts := strings.Split(name, ".")
	if len(parts) != 4 {
		return fileName{}
	}
	generation, _ := strconv.ParseUint(parts[1], 10, 32) // no root key has generation 0
	return fileName{parts[0], uint32(generation), parts[2], parts[3]}
}

// isWanted reports whether a file may exist in a state. That of a later generation belongs to a
// rekey that has not committed.
func (s *Store) isWanted(now *fsm.State, n fileName) bool {
	_, ordered := now.Get(state.SealOrder)
	a := named(listed(now), n.seal)
	return !ordered && !s.Unsealer.RemovedIn(now) && a != nil && a.Id == n.id && n.generation >= generationOf(now)
}

// candidates returns the files that can have the root key of a state.
func (s *Store) candidates(now *fsm.State, name string) (names []fileName) {
	entries, _ := os.ReadDir(s.Dir) // then there are none
	for _, e := range entries {
		if n := splitName(e.Name()); n.seal == name && n.generation == generationOf(now) && s.isWanted(now, n) {
			names = append(names, n)
		}
	}
	return names
}

// ErrNoFile says that a node has no file for a seal.
var ErrNoFile error = fault.New(fault.NotFound, "this node has no copy of the current root key for the seal")

func (c Config) path(n fileName) string { return filepath.Join(c.Dir, n.String()) }

func (c Config) read(n fileName, b seal.Binding) (*seal.File, error) {
	path := c.path(n)
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNoFile
	}
	var data []byte
	if err == nil {
		defer f.Close()
		data, err = io.ReadAll(io.LimitReader(f, seal.MaxFileSize+1))
	}
	if err != nil {
		return nil, fault.New(fault.Invalid, "cannot read a seal file: %v", err)
	}
	file, err := seal.ParseFile(data, b)
	if err == nil && file.Generation != n.generation {
		err = errors.New("belongs to another generation of the root key")
	}
	if err != nil {
		return nil, fault.New(fault.Invalid, "%s %v", path, err)
	}
	return file, nil
}

// naming adds the path to an error that is about the contents of a file.
func (c Config) naming(n fileName, err error) error {
	if fault.Is(err, fault.Invalid) {
		return fault.New(fault.Invalid, "cannot decrypt %s: %v", c.path(n), err)
	}
	return err
}

// write stores a file durably, unless the state has changed so that it would have to be removed.
func (s *Store) write(n fileName, f *seal.File) error {
	data, err := f.Marshal()
	if err != nil {
		return err
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	if !s.isWanted(s.Host.State(), n) {
		return errChanged
	}
	if err = private.MkdirAll(s.Dir); err == nil {
		err = errors.Join(private.Replace(s.path(n), data), fsync.Dir(filepath.Dir(s.Dir)))
	}
	if err != nil {
		return fault.New(fault.Unavailable, "cannot write the seal file: %v", err)
	}
	return nil
}

// remove durably removes the files that are obsolete in the current state.
func (s *Store) remove(obsolete func(*fsm.State, fileName) bool) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	entries, err := os.ReadDir(s.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	now, removed := s.Host.State(), false
	for _, e := range entries {
		if obsolete(now, splitName(e.Name())) {
			err, removed = errors.Join(err, os.RemoveAll(filepath.Join(s.Dir, e.Name()))), true
		}
	}
	if removed {
		err = errors.Join(err, fsync.Dir(s.Dir))
	}
	return err
}
