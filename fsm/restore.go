package fsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"io"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// prepared is the state of a snapshot, ready to take the place of the current one.
type prepared struct {
	header *header
	draft  *draft
	state  *State
}

// Prepare verifies an incoming snapshot and builds its state, while the node goes on applying and
// answering. When Raft then restores the same snapshot, only pointers change: a large one would
// otherwise hold up Raft's own goroutine, and with it the heartbeats.
//
// Release must be called once Raft has answered. If Raft has restored the snapshot, release derives
// the views, which may take seconds; the node answers from its earlier state until they are there.
// If not, it gives the memory back.
func (f *FSM) Prepare(snapshot io.Reader) (release func(), err error) {
	f.preparing.Lock()
	defer f.preparing.Unlock()
	f.prepared.Store(nil)
	r := bufio.NewReader(snapshot)
	h, err := readHeader(r, f.options.Signer)
	if err != nil {
		return nil, err
	}
	p, err := f.build(h, r)
	if err != nil {
		return nil, err
	}
	f.prepared.Store(p)
	return func() {
		f.prepared.CompareAndSwap(p, nil)
		f.lock()
		defer f.unlock()
	}, nil
}

// Prepared returns the state of the snapshot that Prepare has built, until it is restored or
// released. Otherwise it returns nil.
func (f *FSM) Prepared() *State {
	if p := f.prepared.Load(); p != nil {
		return p.state
	}
	return nil
}

// Restore implements raft.FSM. The records become those of the snapshot and no others; on an error
// nothing has changed.
func (f *FSM) Restore(snapshot io.ReadCloser) error {
	r := bufio.NewReader(snapshot)
	h, err := readHeader(r, f.options.Signer)
	if err != nil {
		return err
	}
	p := f.prepared.Swap(nil)
	ahead := p != nil && bytes.Equal(p.header.raw, h.raw) && !inject.Off("prepared-restore")
	if !ahead {
		if p, err = f.build(h, r); err != nil {
			return err
		}
	}
	f.mu.Lock()
	defer f.unlock()
	if f.failed == nil {
		f.failed = f.options.Admit(p.state)
	}
	if f.failed != nil {
		return f.failed
	}
	f.draft, f.restored = p.draft, p.state
	if !ahead || f.views.deriver == nil {
		f.completeRestore()
	}
	f.options.Logger.Info("state restored from a snapshot", "index", h.index, "records", h.records)
	return f.failed
}

// completeRestore publishes a restored state, with its views if there is a deriver.
func (f *FSM) completeRestore() {
	s := f.restored
	if s == nil {
		return
	}
	f.restored = nil
	if d := f.views.deriver; d != nil {
		var err error
		if s.derived, err = d.Derive(s); err != nil {
			f.failed = fault.Wrap(err, fault.Internal, "the views cannot be derived from the snapshot at entry %d", s.index)
			return
		}
	}
	f.state.Store(s)
	if b := f.views.build; b != nil {
		b.missed = []step{{state: s, anew: true}}
	}
	f.waiting.wake(s.index)
}

// header is what a snapshot says of itself. Raw is all of it but the checksum.
type header struct {
	raw            []byte
	index, records uint64
	digest         [32]byte
}

func damaged(what string) error {
	return fault.New(fault.Invalid, "the snapshot is damaged: %s; use another one", what)
}

// read fills b.
func read(r io.Reader, b []byte) error {
	if _, err := io.ReadFull(r, b); err != nil {
		return fault.Wrap(err, fault.Invalid, "the snapshot is truncated; use another one")
	}
	return nil
}

// readHeader reads the header and verifies its signature, unless signer is nil.
func readHeader(r io.Reader, signer Signer) (*header, error) {
	raw := make([]byte, signedHeader+2)
	if _, err := io.ReadFull(r, raw[:len(snapshotMagic)+2]); err != nil || string(raw[:len(snapshotMagic)]) != snapshotMagic {
		return nil, fault.Wrap(err, fault.Invalid, "this is not a snapshot of a Conclave cluster")
	}
	if format := binary.BigEndian.Uint16(raw[len(snapshotMagic):]); format != snapshotFormat {
		return nil, fault.New(fault.Unimplemented,
			"the snapshot has format %d, and this version of Conclave reads format %d; install the version that wrote it, or a newer one",
			format, snapshotFormat)
	}
	if err := read(r, raw[len(snapshotMagic)+2:]); err != nil {
		return nil, err
	}
	length := int(binary.BigEndian.Uint16(raw[signedHeader:]))
	if length > maxSignature {
		return nil, damaged("its signature is too long")
	}
	rest := make([]byte, length+4)
	if err := read(r, rest); err != nil {
		return nil, err
	}
	raw, whole := cutChecksum(append(raw, rest...))
	if !whole {
		return nil, damaged("the checksum of its header is wrong")
	}
	if signer != nil {
		hash := sha256.Sum256(raw[:signedHeader])
		if err := signer.Verify(hash[:], raw[signedHeader+2:]); err != nil {
			return nil, fault.Wrap(err, fault.Invalid, "the snapshot is not signed by a member of this cluster; use a snapshot from a member")
		}
	}
	numbers := raw[len(snapshotMagic)+2:]
	return &header{
		raw:     raw,
		index:   binary.BigEndian.Uint64(numbers),
		records: binary.BigEndian.Uint64(numbers[8:]),
		digest:  [32]byte(numbers[16:]),
	}, nil
}

// build reads the records that follow a header into a state of their own, and verifies all of them.
// Records that the current state has too are shared with it: a node that lags a little needs little
// memory to catch up.
func (f *FSM) build(h *header, r io.Reader) (*prepared, error) {
	d, current := newDraft(), f.State()
	d.index = h.index
	err := h.scan(r, &d.sum, func(name Name, record Record) error {
		i, ok := current.records.Get(newItem(name, nil))
		if !ok || i.record.Revision != record.Revision || !bytes.Equal(i.record.Value, record.Value) {
			i = newItem(name, &Record{bytes.Clone(record.Value), record.Revision})
		}
		d.records.Load(i)
		d.hasher.add(&d.sum, i.name, i.record)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &prepared{header: h, draft: d, state: d.freeze()}, nil
}

// sections reads one section after the other into the same memory.
type sections struct {
	from   io.Reader
	buffer []byte
}

func (s *sections) next() ([]byte, error) {
	b := append(s.buffer[:0], 0, 0, 0, 0)
	if err := read(s.from, b); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(b)
	if length == 0 || length > maxSection {
		return nil, damaged("a section has an invalid length")
	}
	b = append(b, make([]byte, length+4)...)
	s.buffer = b
	if err := read(s.from, b[4:]); err != nil {
		return nil, err
	}
	body, whole := cutChecksum(b)
	if !whole {
		return nil, damaged("the checksum of a section is wrong")
	}
	return body[4:], nil
}
