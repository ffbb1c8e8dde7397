// Package snapshot saves the state of the cluster to archives, and brings secrets back from them.
package snapshot

import (
	"bufio"
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// An archive is
//
//	"conclave archive" 0001   magic, format
//	000000006a8f2b10          when it was made, in Unix seconds
//	...                       a snapshot of the state, see package fsm
//	5e1c...(32 bytes)         HMAC-SHA-256 of the SHA-256 of all the above, by a key of the keyring
//
// Its records are sealed as they are in the state, and so is the keyring, which is one of them. So
// it opens with the key shares of its time.
const (
	magic  = "conclave archive"
	format = 1

	headerSize = len(magic) + 2 + 8
	macSize    = sha256.Size
)

// write writes an archive of what save writes.
func write(w io.Writer, save func(io.Writer) error, now time.Time, key *secret.Bytes) error {
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	header := binary.BigEndian.AppendUint16([]byte(magic), format)
	if _, err := out.Write(binary.BigEndian.AppendUint64(header, uint64(now.Unix()))); err != nil {
		return err
	}
	if err := save(out); err != nil {
		return err
	}
	_, err := w.Write(authenticate(key, sum.Sum(nil)))
	return err
}

func authenticate(key *secret.Bytes, sum []byte) []byte {
	h := hmac.New(sha256.New, key.Expose())
	_, _ = h.Write(sum)
	return h.Sum(nil)
}

// archive is one that was read, in memory.
type archive struct {
	made     time.Time
	cluster  string
	params   seal.Params
	state    *fsm.FSM
	sum, mac []byte
	ring     *keyring.Keyring // nil until it is open
}

// read reads an archive and verifies that it is whole. Who has made it is known once it is open.
func read(r io.Reader) (*archive, error) {
	r, err := unpack(r)
	if err != nil {
		return nil, err
	}
	a, err := readPlain(r)
	if u, packed := r.(*unpacked); packed && u.err != nil && u.err != io.EOF {
		return nil, u.err // it says better what is wrong
	}
	return a, err
}

func readPlain(r io.Reader) (*archive, error) {
	sum, file := sha256.New(), &allBut{bufio.NewReaderSize(r, 64<<10), macSize}
	body := io.TeeReader(file, sum)
	header := make([]byte, headerSize)
	if _, err := io.ReadFull(body, header); err != nil || !bytes.HasPrefix(header, []byte(magic)) {
		return nil, fault.Wrap(err, fault.Invalid, "this is no archive of a Conclave cluster; 'conclave operator snapshot save' makes one")
	}
	if f := binary.BigEndian.Uint16(header[len(magic):]); f != format {
		return nil, fault.New(fault.Invalid, "the archive has format %d, and this version knows format %d; use the version that has made it, or a newer one", f, format)
	}
	a := &archive{made: time.Unix(int64(binary.BigEndian.Uint64(header[len(magic)+2:])), 0), state: fsm.New(fsm.Options{Fatal: func(error) {}})}
	if err := a.state.Restore(io.NopCloser(body)); err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "the archive cannot be read: %s", fault.From(err).Msg)
	}
	mac, err := io.ReadAll(file.from)
	if err != nil {
		return nil, err
	}
	a.sum, a.mac = sum.Sum(nil), mac
	open := func(path string) []byte { r, _ := a.state.State().Get(fsm.Open(path)); return r.Value }
	a.cluster = string(open(state.OpenCluster))
	a.params, err = seal.ParseParams(open(state.OpenParams))
	return a, err
}

// ringFrom returns the keyring of the archive, which key shares of its own cluster open.
func (a *archive) ringFrom(shares [][]byte) (*keyring.Keyring, error) {
	ceremony := seal.NewCeremony(a.cluster, a.params)
	defer ceremony.Reset()
	var root *secret.Bytes
	for _, text := range shares {
		piece := secret.Copy(text)
		_, key, err := ceremony.Add(piece)
		piece.Wipe()
		if err != nil {
			return nil, err
		}
		if root = key; root != nil {
			defer root.Wipe()
			break
		}
	}
	if root == nil {
		return nil, fault.New(fault.Invalid, "the archive opens with %d of the %d key shares that its cluster had then, and %d were given",
			a.params.Threshold, a.params.Shares, len(shares))
	}
	wrapped, _ := a.state.State().Get(fsm.Open(state.OpenKeyring))
	return keyring.Unwrap(root, a.cluster, wrapped.Value)
}

// open opens the records with a keyring, which is wiped by close.
func (a *archive) open(ctx context.Context, ring *keyring.Keyring) (*state.View, error) {
	a.ring = ring
	if ring.Verify(keyring.Snapshots, a.sum, a.mac, 0) == keyring.Forged {
		return nil, fault.New(fault.Invalid, "the archive was altered after its cluster had made it; take another one")
	}
	if err := a.state.SetDeriver(state.NewDeriver(ring, new(state.Feed), func(string, []byte) {})); err != nil {
		return nil, err
	}
	for ctx.Err() == nil {
		v, ok := state.From(a.state.State())
		if !ok {
			return nil, fault.New(fault.Internal, "the records of the archive cannot be opened")
		}
		if v.Complete() {
			return v, nil
		}
		a.state.Continue()
	}
	return nil, ctx.Err()
}

// close forgets the keys of the archive.
func (a *archive) close() {
	if a.ring != nil {
		_ = a.state.SetDeriver(nil)
		a.ring.Wipe()
	}
}

// allBut reads all but the last bytes of a stream.
type allBut struct {
	from *bufio.Reader
	last int
}

func (r *allBut) Read(b []byte) (int, error) {
	ahead, err := r.from.Peek(min(len(b)+r.last, r.from.Size()))
	n := len(ahead) - r.last
	if n <= 0 {
		if err == nil || errors.Is(err, io.EOF) {
			err = io.EOF
		}
		return 0, err
	}
	copy(b, ahead[:n])
	_, err = r.from.Discard(n)
	return n, err
}
