// Package snapfile writes snapshot files and verifies them as a stream. It needs no cluster.
//
// A file is
//
//	"conclave archive" 0002   magic, format
//	000000006a8f2b10          when it was made, in Unix seconds
//	...                       a snapshot of the state, see package fsm
//	5e1c...(32 bytes)         HMAC-SHA-256 of the SHA-256 of all the above, see keyring.Verify
//
// Its records are encrypted as they are in the state. One of them is the keyring, wrapped by the
// root key, so the file opens with the key shares of its time.
package snapfile

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
	"github.com/conclave-secrets/conclave/seal"
)

const (
	magic = "conclave archive"
	// Format 1 has the same layout, but the permanent key authenticates it instead of a key term.
	newestFormat = 2

	headerSize = len(magic) + 2 + 8
	macSize    = sha256.Size
)

// Write writes a file with a state, which save encodes.
func Write(w io.Writer, s *fsm.State, save func(io.Writer, *fsm.State) error, now time.Time, key *secret.Bytes) error {
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	header := binary.BigEndian.AppendUint16([]byte(magic), newestFormat)
	if _, err := out.Write(binary.BigEndian.AppendUint64(header, uint64(now.Unix()))); err != nil {
		return err
	}
	if err := save(out, s); err != nil {
		return err
	}
	mac := hmac.New(sha256.New, key.Expose())
	_, _ = mac.Write(sum.Sum(nil))
	_, err := w.Write(mac.Sum(nil))
	return err
}

// Summary describes a file that is intact. Nothing in it is authentic before Trust or Unlock says
// so.
type Summary struct {
	Made    time.Time
	Cluster string
	// Nodes are the IDs of its members.
	Nodes   []string
	Params  seal.Params
	Records uint64
	// Format is the storage format of the records.
	Format uint32
	// Revision is that of the last write that the snapshot has. It is 0 for a follower cluster,
	// whose revisions differ from those that clients got.
	Revision uint64
	// Sum is the SHA-256 of the file without its MAC.
	Sum          []byte
	keyring, mac []byte
}

// Scan verifies the integrity of a file, which may be packed for Vault's CLI. Visit may be nil. It
// gets the encrypted records in the order of their names, and must copy what it keeps.
func Scan(r io.Reader, visit func(name fsm.Name, value []byte) error) (*Summary, error) {
	return scan(r, fsm.ScanSnapshot, visit)
}

// Load is Scan that returns the whole state in memory.
func Load(r io.Reader) (*Summary, *fsm.FSM, error) {
	machine := fsm.New(fsm.Options{Fatal: func(error) {}}) // its methods return the error too
	s, err := scan(r, func(body io.Reader, visit func(fsm.Name, fsm.Record) error) (uint64, error) {
		if err := machine.Restore(io.NopCloser(body)); err != nil {
			return 0, err
		}
		for name, record := range machine.State().Scan("") {
			if err := visit(name, record); err != nil {
				return 0, err
			}
		}
		return machine.State().Index(), nil
	}, nil)
	return s, machine, err
}

// A stateReader verifies the state in a file, visits its records, and returns its index.
type stateReader func(io.Reader, func(fsm.Name, fsm.Record) error) (uint64, error)

func scan(r io.Reader, read stateReader, visit func(fsm.Name, []byte) error) (*Summary, error) {
	r, err := unpack(r)
	if err != nil {
		return nil, err
	}
	s, err := scanPlain(r, read, visit)
	if u, packed := r.(*unpacked); packed && u.err != nil && u.err != io.EOF {
		return nil, u.err // it says better what is wrong
	}
	return s, err
}

func scanPlain(r io.Reader, read stateReader, visit func(fsm.Name, []byte) error) (*Summary, error) {
	sum, file := sha256.New(), &allBut{bufio.NewReaderSize(r, 64<<10), macSize}
	body := io.TeeReader(file, sum)
	header := make([]byte, headerSize)
	if _, err := io.ReadFull(body, header); err != nil || !bytes.HasPrefix(header, []byte(magic)) {
		return nil, fault.Wrap(err, fault.Invalid, "this is not a snapshot of a Conclave cluster; create one with 'conclave operator snapshot save'")
	}
	if f := binary.BigEndian.Uint16(header[len(magic):]); f == 0 || f > newestFormat {
		return nil, fault.New(fault.Invalid, "the snapshot has format %d, and this version reads formats up to %d; use the version that saved it, or a newer one", f, newestFormat)
	}
	s := &Summary{Made: time.Unix(int64(binary.BigEndian.Uint64(header[len(magic)+2:])), 0)}
	var params []byte
	var failed error
	var passive bool
	index, err := read(body, func(name fsm.Name, r fsm.Record) error {
		s.Records++
		switch path, open := strings.CutPrefix(string(name), string(fsm.Open(""))); {
		case !open && visit != nil:
			failed = visit(name, r.Value)
		case path == state.OpenCluster:
			s.Cluster = string(r.Value)
		case open && strings.HasPrefix(path, state.OpenMembers):
			s.Nodes = append(s.Nodes, strings.Clone(path[len(state.OpenMembers):]))
		case path == state.OpenPassive:
			passive = true
		case path == state.OpenFormat:
			s.Format = state.FormatIn(r.Value)
		case path == state.OpenParams:
			params = bytes.Clone(r.Value)
		case path == state.OpenKeyring:
			s.keyring = bytes.Clone(r.Value)
		}
		return failed
	})
	if failed != nil {
		return nil, failed
	}
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "%s", fault.From(err).Msg)
	}
	if s.mac, err = io.ReadAll(file.from); err != nil {
		return nil, err
	}
	if !passive {
		s.Revision = index
	}
	s.Sum = sum.Sum(nil)
	s.Params, err = seal.ParseParams(params)
	return s, err
}

// Response returns what is known of the file without any key.
func (s *Summary) Response() *conclavev1.RestoreSnapshotResponse {
	return &conclavev1.RestoreSnapshotResponse{
		ClusterId: s.Cluster, Made: timestamppb.New(s.Made), Records: s.Records,
		Threshold: uint32(s.Params.Threshold), Shares: uint32(s.Params.Shares), Generation: s.Params.Generation,
	}
}

// Loss describes the writes that a restore of the file lacks.
func (s *Summary) Loss() *conclavev1.LostWrites {
	return &conclavev1.LostWrites{Cause: withdrawal.Restore, Cluster: s.Cluster, Nodes: s.Nodes, Since: timestamppb.New(s.Made), Revision: s.Revision}
}

// Origin returns the ID of the cluster that created the keyring of the file.
func (s *Summary) Origin() string { return keyring.Origin(s.Cluster, s.keyring) }

// Trust reports which kind of key of a keyring authenticates the file.
func (s *Summary) Trust(ring *keyring.Keyring, leastTerm uint32) keyring.Trust {
	return ring.Verify(keyring.Snapshots, s.Sum, s.mac, leastTerm)
}

// ErrAltered rejects a file that the keyring which it claims does not authenticate.
var ErrAltered = fault.New(fault.Invalid, "the snapshot was altered after its cluster saved it, or is forged; use another one")

// Unlock returns the keyring of the file if the key shares open it and it authenticates the file.
// The caller wipes it.
func (s *Summary) Unlock(shares [][]byte) (*keyring.Keyring, error) {
	root, err := s.rootKey(shares)
	if err != nil {
		return nil, err
	}
	defer root.Wipe()
	ring, err := keyring.Unwrap(root, s.Cluster, s.keyring)
	if err == nil && s.Trust(ring, 0) == keyring.Forged {
		ring.Wipe()
		return nil, ErrAltered
	}
	return ring, err
}

func (s *Summary) rootKey(shares [][]byte) (*secret.Bytes, error) {
	ceremony := seal.NewCeremony(s.Cluster, s.Params)
	defer ceremony.Reset()
	for _, text := range shares {
		piece := secret.Copy(text)
		generation, ours := seal.GenerationOf(s.Cluster, piece)
		_, root, err := ceremony.Add(piece)
		piece.Wipe()
		if ours && generation != s.Params.Generation {
			return nil, fault.New(fault.Invalid, "this key share is of generation %d, but the snapshot opens with the shares of generation %d, which the cluster had when it was saved; "+
				"enter those shares, or use a snapshot of generation %[1]d", generation, s.Params.Generation)
		}
		if err != nil || root != nil {
			return root, err
		}
	}
	return nil, fault.New(fault.Invalid, "the snapshot requires %d of the %d key shares that its cluster had when it was saved, but %d were given", s.Params.Threshold, s.Params.Shares, len(shares))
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
