package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"io"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// A snapshot is a header, which is signed, and the records in the order of their names, in
// sections:
//
//	"conclave state" 0001           magic, format
//	000000000000a410                index
//	00000000000f4240                records
//	77d9...(32 bytes)               State.Digest
//	0040 ...                        length of the signature, signature of the SHA-256 of all the above
//	9b21f07c                        CRC-32C of the header
//	00040113                        length of a section
//	  21 "s"... 000000000000a3f0 00000190 ...   name, revision, length of the value, value; and so on
//	0c55e1a9                        CRC-32C of the section and its length
//
// The digest stands for all records, so the signature covers them although it comes first: a reader
// knows whom it listens to before it keeps anything, and two snapshots with the same header hold
// the same state.
const (
	snapshotMagic  = "conclave state"
	snapshotFormat = 1

	signedHeader = len(snapshotMagic) + 2 + 8 + 8 + 32
	maxSignature = 16 << 10

	// A section is ended once it has reached sectionSize, by a record that may itself be as large
	// as a transaction.
	sectionSize = 256 << 10
	maxSection  = sectionSize + MaxTxn
)

type snapshot struct {
	state  *State
	signer Signer
}

// Snapshot implements raft.FSM. It takes the newest state as it is and copies nothing.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	f.lock()
	defer f.unlock()
	if f.failed != nil {
		// Raft counts entries as applied that were not, and would drop them from the log.
		return nil, f.failed
	}
	return &snapshot{f.State(), f.options.Signer}, nil
}

// Save writes a snapshot of one of its states.
func (f *FSM) Save(w io.Writer, s *State) error {
	if _, err := f.Snapshot(); err != nil { // a machine that has failed saves nothing
		return err
	}
	return (&snapshot{s, f.options.Signer}).write(w)
}

// Release implements raft.FSMSnapshot.
func (*snapshot) Release() {}

// Persist implements raft.FSMSnapshot.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.write(sink); err != nil {
		_ = sink.Cancel()
		return err
	}
	return sink.Close()
}

func (s *snapshot) write(w io.Writer) error {
	header, err := s.header()
	if err != nil {
		return err
	}
	if _, err := w.Write(header); err != nil {
		return err
	}
	section := make([]byte, 4, 2*sectionSize)
	for name, r := range s.state.Scan("") {
		section = appendRecord(section, name, &r)
		if len(section) >= sectionSize {
			if err := writeSection(w, section); err != nil {
				return err
			}
			section = section[:4]
		}
	}
	if len(section) == 4 {
		return nil
	}
	return writeSection(w, section)
}

func (s *snapshot) header() ([]byte, error) {
	b := make([]byte, 0, signedHeader+256)
	b = append(b, snapshotMagic...)
	b = binary.BigEndian.AppendUint16(b, snapshotFormat)
	b = binary.BigEndian.AppendUint64(b, s.state.index)
	b = binary.BigEndian.AppendUint64(b, uint64(s.state.Len()))
	digest := s.state.Digest()
	b = append(b, digest[:]...)
	var signature []byte
	if s.signer != nil {
		hash := sha256.Sum256(b)
		var err error
		if signature, err = s.signer.Sign(hash[:]); err != nil {
			return nil, fault.Wrap(err, fault.Internal, "the snapshot cannot be signed")
		}
		if len(signature) > maxSignature {
			return nil, fault.New(fault.Internal, "a snapshot signature must be at most %d bytes", maxSignature)
		}
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(signature)))
	b = append(b, signature...)
	return appendChecksum(b, 0), nil
}

func appendRecord(b []byte, name Name, r *Record) []byte {
	b = appendName(b, name)
	b = binary.BigEndian.AppendUint64(b, r.Revision)
	b = binary.BigEndian.AppendUint32(b, uint32(len(r.Value)))
	return append(b, r.Value...)
}

// writeSection writes a section whose first four bytes are still free for its length.
func writeSection(w io.Writer, section []byte) error {
	binary.BigEndian.PutUint32(section, uint32(len(section)-4))
	_, err := w.Write(appendChecksum(section, 0))
	return err
}
