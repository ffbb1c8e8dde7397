package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"runtime"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// stamp is a Signer whose signatures are its own name and the digest.
type stamp string

func (s stamp) Sign(digest []byte) ([]byte, error) { return append([]byte(s), digest...), nil }

func (s stamp) Verify(digest, signature []byte) error {
	if string(signature) != string(s)+string(digest) {
		return errors.New("signed by a stranger")
	}
	return nil
}

type sink struct {
	bytes.Buffer
	closed, cancelled bool
}

func (*sink) ID() string      { return "test" }
func (s *sink) Close() error  { s.closed = true; return nil }
func (s *sink) Cancel() error { s.cancelled = true; return nil }

// sample is a state whose snapshot has several sections.
func sample(t testing.TB, o Options) *FSM {
	t.Helper()
	f := New(o)
	large := Txn{Changes: []Change{{Name: Open("large"), Value: bytes.Repeat([]byte{1}, sectionSize+1)}}}
	for i := range 300 {
		large.Changes = append(large.Changes, Change{Name: numbered(i), Value: bytes.Repeat([]byte{byte(i)}, 5*i)})
	}
	f.ApplyBatch([]*raft.Log{command(t, 1, large), command(t, 2, put("epoch", "12345678"), Txn{Changes: []Change{{Name: numbered(7), Value: nil}}})})
	return f
}

func saved(t testing.TB, f *FSM) []byte {
	t.Helper()
	s, err := f.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	// What is applied from now on is not in the snapshot.
	f.Apply(command(t, f.State().Index()+1, put("later", "")))
	var file sink
	if err := s.Persist(&file); err != nil || !file.closed || file.cancelled {
		t.Fatalf("persist: %v, closed %v, cancelled %v", err, file.closed, file.cancelled)
	}
	return file.Bytes()
}

func restore(f *FSM, file []byte) error { return f.Restore(io.NopCloser(bytes.NewReader(file))) }

func TestSnapshot(t *testing.T) {
	t.Parallel()
	for name, signer := range map[string]Signer{"signed": stamp("n1"), "unsigned": nil} {
		t.Run(name, func(t *testing.T) {
			f := sample(t, Options{Signer: signer})
			want := f.State()
			file := saved(t, f)
			other := New(Options{Signer: signer})
			other.Apply(command(t, 1, put("gone", "")))
			if err := restore(other, file); err != nil {
				t.Fatal(err)
			}
			same(t, other.State(), want)
			// Both go on from here alike.
			next := command(t, 4, put("later", ""), Txn{Guards: []Guard{{Open("epoch"), 2}}, Changes: []Change{{Name: numbered(3)}}})
			f.Apply(next)
			other.Apply(next)
			same(t, other.State(), f.State())
		})
	}
}

func TestSnapshotOfNothing(t *testing.T) {
	t.Parallel()
	f := New(Options{})
	f.Apply(command(t, 1))
	s := f.State()
	other := sample(t, Options{})
	if err := restore(other, saved(t, f)); err != nil {
		t.Fatal(err)
	}
	same(t, other.State(), s)
}

// damagedSnapshots yields a good snapshot with one thing wrong: sampled bytes altered (B9), cut
// short, or too long.
func damagedSnapshots(good []byte) func(yield func(string, []byte) bool) {
	return func(yield func(string, []byte) bool) {
		for i := 0; i < len(good); i += 1 + i/60 {
			bad := bytes.Clone(good)
			bad[i] ^= 1 << (i % 8)
			if !yield("a byte is altered", bad) || !yield("the end is missing", good[:i]) {
				return
			}
		}
		yield("something follows", append(bytes.Clone(good), 0))
	}
}

func TestDamagedSnapshot(t *testing.T) {
	t.Parallel()
	for name, signer := range map[string]Signer{"signed": stamp("n1"), "unsigned": nil} {
		t.Run(name, func(t *testing.T) {
			good := saved(t, sample(t, Options{Signer: signer}))
			f := New(Options{Signer: signer})
			f.Apply(command(t, 1, put("mine", "")))
			before := f.State()
			for what, bad := range damagedSnapshots(good) {
				if err := restore(f, bad); err == nil {
					t.Errorf("%s: restored", what)
				} else if fault.KindOf(err) == fault.Internal {
					t.Errorf("%s: %v does not tell what to do", what, fault.Detail(err))
				}
				if f.State() != before {
					t.Fatalf("%s: the state has changed", what)
				}
			}
			if err := restore(f, good); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestForgedSnapshot alters a record and makes all checksums right again: the signature must stand
// for the records.
func TestForgedSnapshot(t *testing.T) {
	t.Parallel()
	good := saved(t, sample(t, Options{Signer: stamp("n1")}))
	start := signedHeader + 2 + len("n1") + 32 + 4
	length := int(binary.BigEndian.Uint32(good[start:]))
	section := bytes.Clone(good[start : start+4+length])
	section[len(section)-1]++
	forged := append(append(bytes.Clone(good[:start]), appendChecksum(section, 0)...), good[start+4+length+4:]...)
	if len(forged) != len(good) {
		t.Fatal("the forgery is no good")
	}
	if err := restore(New(Options{Signer: stamp("n1")}), forged); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "do not match its header") {
		t.Errorf("forged record: %v", err)
	}
	if err := restore(New(Options{Signer: stamp("n2")}), good); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "signed") {
		t.Errorf("signed by a stranger: %v", err)
	}
}

func TestNewerSnapshot(t *testing.T) {
	t.Parallel()
	file := saved(t, sample(t, Options{}))
	file[len(snapshotMagic)+1]++
	if err := restore(New(Options{}), file); !fault.Is(err, fault.Unimplemented) || !strings.Contains(err.Error(), "format 2") {
		t.Errorf("newer format: %v", err)
	}
}

// TestHugeSnapshot announces sizes that nobody can hold. They must cost nothing.
func TestHugeSnapshot(t *testing.T) {
	f := New(Options{})
	s := *f.State()
	s.index = 1
	header, err := (&snapshot{state: &s}).header()
	if err != nil {
		t.Fatal(err)
	}
	binary.BigEndian.PutUint64(header[len(snapshotMagic)+2+8:], math.MaxUint64)
	header = appendChecksum(header[:len(header)-4], 0)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for _, section := range []uint32{math.MaxUint32, maxSection, maxSection + 1, 0} {
		if err := restore(f, binary.BigEndian.AppendUint32(bytes.Clone(header), section)); !fault.Is(err, fault.Invalid) {
			t.Errorf("section of %d bytes: %v", section, err)
		}
	}
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > 32<<20 {
		t.Errorf("refusing took %d MiB", got>>20)
	}
}

// countingReader tells how much of a snapshot was read.
type countingReader struct {
	io.Reader
	n int
}

func (r *countingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.n += n
	return n, err
}

// TestPreparedRestore: Raft's goroutine must not have to read the snapshot, nor derive the views,
// when that was done ahead.
func TestPreparedRestore(t *testing.T) {
	t.Parallel()
	source := sample(t, Options{Signer: stamp("n1")})
	want := source.State()
	file := saved(t, source)
	m := &mirror{}
	f := New(Options{Signer: stamp("n1")})
	if err := f.SetDeriver(m); err != nil {
		t.Fatal(err)
	}
	release, err := f.Prepare(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	if f.State().Len() != 0 {
		t.Fatal("preparing has changed the state")
	}
	r := &countingReader{Reader: bytes.NewReader(file)}
	if err := f.Restore(io.NopCloser(r)); err != nil {
		t.Fatal(err)
	}
	if r.n > 4096 || m.derived != 1 {
		t.Errorf("restoring has read %d bytes and derived %d times", r.n, m.derived-1)
	}
	checkMirror(t, f.State())
	release()
	same(t, f.State(), want)
	checkMirror(t, f.State())
}

// TestPreparedRestoreGoesOn: the log may come before the views are there, and so may an order to
// seal.
func TestPreparedRestoreGoesOn(t *testing.T) {
	t.Parallel()
	source := sample(t, Options{})
	file := saved(t, source)
	for name, next := range map[string]func(*FSM){
		"apply":    func(f *FSM) { f.Apply(command(t, 3, put("later", ""))) },
		"seal":     func(f *FSM) { _ = f.SetDeriver(nil); f.Apply(command(t, 3, put("later", ""))) },
		"unseal":   func(f *FSM) { _ = f.SetDeriver(&mirror{}); f.Apply(command(t, 3, put("later", ""))) },
		"snapshot": func(f *FSM) { saved(t, f) },
	} {
		t.Run(name, func(t *testing.T) {
			f := New(Options{})
			if err := f.SetDeriver(&mirror{}); err != nil {
				t.Fatal(err)
			}
			release, err := f.Prepare(bytes.NewReader(file))
			if err != nil {
				t.Fatal(err)
			}
			defer release()
			if err := restore(f, file); err != nil {
				t.Fatal(err)
			}
			next(f)
			same(t, f.State(), source.State())
			if name == "seal" && f.State().Derived() != nil {
				t.Error("a sealed node has views")
			} else if name != "seal" {
				checkMirror(t, f.State())
			}
		})
	}
}

func TestPreparedForNothing(t *testing.T) {
	t.Parallel()
	file, other := saved(t, sample(t, Options{})), saved(t, New(Options{}))
	for name, restored := range map[string][]byte{"another snapshot": other, "released": file} {
		t.Run(name, func(t *testing.T) {
			f, plain := New(Options{}), New(Options{})
			release, err := f.Prepare(bytes.NewReader(file))
			if err != nil {
				t.Fatal(err)
			}
			if name == "released" {
				release()
			}
			if err := errors.Join(restore(f, restored), restore(plain, restored)); err != nil {
				t.Fatal(err)
			}
			same(t, f.State(), plain.State())
			if f.prepared.Load() != nil {
				t.Error("the prepared state is still in memory")
			}
		})
	}
}

func TestPrepareRefuses(t *testing.T) {
	t.Parallel()
	file := saved(t, sample(t, Options{}))
	file[len(file)/2]++
	if _, err := New(Options{}).Prepare(bytes.NewReader(file)); !fault.Is(err, fault.Invalid) {
		t.Errorf("damaged: %v", err)
	}
}

// TestRestoreSharesRecords: a node that lags a little must not need the memory of two states.
func TestRestoreSharesRecords(t *testing.T) {
	t.Parallel()
	f := sample(t, Options{})
	file := saved(t, f)
	before, _ := f.State().Get(Open("large"))
	if err := restore(f, file); err != nil {
		t.Fatal(err)
	}
	after, _ := f.State().Get(Open("large"))
	if &before.Value[0] != &after.Value[0] {
		t.Error("a record that has not changed is in memory twice")
	}
}

// TestRestoreWithoutViews: a node that cannot open what it was sent must stop, whoever finds out.
func TestRestoreWithoutViews(t *testing.T) {
	t.Parallel()
	broken := errors.New("a record cannot be opened")
	file := saved(t, sample(t, Options{}))
	for name, ahead := range map[string]bool{"prepared": true, "unprepared": false} {
		t.Run(name, func(t *testing.T) {
			var fatal error
			f := New(Options{Fatal: func(err error) { fatal = err }})
			m := &mirror{}
			if err := f.SetDeriver(m); err != nil {
				t.Fatal(err)
			}
			m.failDerive = broken
			release := func() {}
			if ahead {
				var err error
				if release, err = f.Prepare(bytes.NewReader(file)); err != nil {
					t.Fatal(err)
				}
			}
			if err := restore(f, file); errors.Is(err, broken) == ahead {
				t.Errorf("restore: %v", err)
			}
			release()
			if !errors.Is(fatal, broken) || f.State().Len() != 0 {
				t.Errorf("fatal %v, %d records", fatal, f.State().Len())
			}
		})
	}
}

// FuzzHeader feeds headers whose checksum is right.
func FuzzHeader(f *testing.F) {
	file := saved(f, New(Options{Signer: stamp("n1")}))
	f.Add(file)
	f.Add(file[:signedHeader])
	f.Fuzz(func(t *testing.T, b []byte) {
		b = rechecked(b)
		h, err := readHeader(bytes.NewReader(b), nil)
		if err == nil && !bytes.HasPrefix(b, h.raw) {
			t.Error("the header is not what was read")
		}
	})
}

// FuzzSection checks that whatever is accepted as records is exactly what a snapshot of these
// records would hold.
func FuzzSection(f *testing.F) {
	var seed []byte
	for i := range 3 {
		seed = appendRecord(seed, numbered(i), &Record{[]byte{byte(i)}, 1})
	}
	f.Add(seed)
	f.Add(appendRecord(appendRecord(nil, Open("a"), &Record{[]byte{}, 1}), Open("b"), &Record{[]byte("value"), 1 << 63}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var again []byte
		s := scanner{index: math.MaxUint64, visit: func(name Name, r Record) error {
			again = appendRecord(again, name, &r)
			return nil
		}}
		if s.section(b) != nil {
			return
		}
		if !bytes.Equal(again, b) {
			t.Errorf("two encodings of the same records:\n%x\n%x", b, again)
		}
	})
}
