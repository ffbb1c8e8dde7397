package fsm

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// mirror derives the revision of every record, which shows whether a change was lost or taken
// twice.
type mirror struct {
	derived int
	// hold, if there is one, keeps Derive from returning until it is closed.
	hold        chan struct{}
	failDerive  error
	failUpdate  error
	seenInOrder uint64
	// begun is what Begin has got of the current batch, and early the count over all batches.
	begun []Applied
	early int
}

type revisions map[Name]uint64

func (m *mirror) Derive(s *State) (any, error) {
	m.derived++
	r := revisions{}
	for name, record := range s.Scan("") {
		r[name] = record.Revision
	}
	if m.hold != nil {
		<-m.hold
	}
	return r, m.failDerive
}

func (m *mirror) Compact(derived any) any { return derived }

func (m *mirror) Begin(changes []Applied) { m.begun = append(m.begun, changes...) }

func (m *mirror) Update(derived any, s *State, changes []Applied) (any, error) {
	if len(m.begun) > 0 && !cmp.Equal(m.begun, changes[:len(m.begun)]) {
		return nil, errors.New("the batch does not start with the changes that came early")
	}
	m.begun, m.early = nil, m.early+len(m.begun)
	r := maps.Clone(derived.(revisions))
	for _, c := range changes {
		if c.Revision < m.seenInOrder || c.Revision > s.Index() {
			return nil, errors.New("changes out of order")
		}
		m.seenInOrder = c.Revision
		if c.Value == nil {
			if _, ok := r[c.Name]; !ok {
				return nil, errors.New("deleted what was not there")
			}
			delete(r, c.Name)
		} else {
			r[c.Name] = c.Revision
		}
	}
	return r, m.failUpdate
}

func checkMirror(t *testing.T, s *State) {
	t.Helper()
	want := revisions{}
	for name, r := range s.Scan("") {
		want[name] = r.Revision
	}
	if diff := cmp.Diff(any(want), s.Derived()); diff != "" {
		t.Fatalf("derived at %d (-want +got):\n%s", s.Index(), diff)
	}
}

// batch is two entries that overwrite, add and delete.
func batch(t *testing.T, index uint64) []*raft.Log {
	return []*raft.Log{
		command(t, index, Txn{Changes: []Change{{Name: numbered(int(index % 7)), Value: []byte{1}}, {Name: numbered(int(index+3) % 7)}}}),
		command(t, index+1, Txn{Changes: []Change{{Name: numbered(int(index % 3)), Value: []byte{2}}}}, Txn{}),
	}
}

func TestDeriverCatchesUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := New(Options{})
		f.ApplyBatch(batch(t, 1))
		m := &mirror{hold: make(chan struct{})}
		done := make(chan error)
		go func() { done <- f.SetDeriver(m) }()
		synctest.Wait()
		index := uint64(3)
		for ; index < 100; index += 2 {
			f.ApplyBatch(batch(t, index))
			if f.State().Derived() != nil {
				t.Fatal("something was published before it was complete")
			}
		}
		close(m.hold)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		checkMirror(t, f.State())
		for ; index < 200; index += 2 {
			f.ApplyBatch(batch(t, index))
			checkMirror(t, f.State())
		}
		if m.derived != 1 {
			t.Errorf("derived from nothing %d times", m.derived)
		}
		if err := f.SetDeriver(nil); err != nil || f.State().Derived() != nil {
			t.Errorf("after sealing: %v %v", err, f.State().Derived())
		}
		f.ApplyBatch(batch(t, index))
		if f.State().Derived() != nil {
			t.Error("a sealed node derives")
		}
	})
}

// TestDeriverUnderLoad leaves the interleaving to the scheduler.
func TestDeriverUnderLoad(t *testing.T) {
	t.Parallel()
	f := New(Options{})
	applied := make(chan struct{})
	go func() {
		defer close(applied)
		for index := uint64(1); index < 4000; index += 2 {
			f.ApplyBatch(batch(t, index))
		}
	}()
	for busy := true; busy; {
		if err := f.SetDeriver(&mirror{}); err != nil {
			t.Fatal(err)
		}
		checkMirror(t, f.State())
		select {
		case <-applied:
			busy = false
		default:
		}
	}
	checkMirror(t, f.State())
}

func TestSealingEndsDeriving(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := New(Options{})
		m := &mirror{hold: make(chan struct{})}
		done := make(chan error)
		go func() { done <- f.SetDeriver(m) }()
		synctest.Wait()
		if err := f.SetDeriver(nil); err != nil {
			t.Fatal(err)
		}
		close(m.hold)
		if err := <-done; !fault.Is(err, fault.Unavailable) {
			t.Errorf("the unsealing that was interrupted says: %v", err)
		}
		if f.State().Derived() != nil {
			t.Error("a sealed node has derived something")
		}
	})
}

func TestRestoreWhileDeriving(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var file bytes.Buffer
		other := New(Options{})
		other.ApplyBatch(batch(t, 51))
		if err := (&snapshot{state: other.State()}).write(&file); err != nil {
			t.Fatal(err)
		}
		f := New(Options{})
		f.ApplyBatch(batch(t, 1))
		m := &mirror{hold: make(chan struct{})}
		done := make(chan error)
		go func() { done <- f.SetDeriver(m) }()
		synctest.Wait()
		f.ApplyBatch(batch(t, 3))
		if err := f.Restore(io.NopCloser(&file)); err != nil {
			t.Fatal(err)
		}
		f.ApplyBatch(batch(t, 53))
		close(m.hold)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		checkMirror(t, f.State())
	})
}

func TestDeriverFails(t *testing.T) {
	t.Parallel()
	broken := errors.New("a record cannot be opened")
	var fatal error
	f := New(Options{Fatal: func(err error) { fatal = err }})
	f.ApplyBatch(batch(t, 1))
	if err := f.SetDeriver(&mirror{failDerive: broken}); !errors.Is(err, broken) || fatal != nil {
		t.Errorf("failed to unseal: %v, fatal %v", err, fatal)
	}
	f.ApplyBatch(batch(t, 3))
	m := &mirror{}
	if err := f.SetDeriver(m); err != nil {
		t.Fatal(err)
	}
	before := f.State()
	m.failUpdate = broken
	results := f.ApplyBatch(batch(t, 5))
	if err, ok := results[0].(error); !ok || !errors.Is(err, broken) || !errors.Is(fatal, broken) {
		t.Errorf("result %v, fatal %v", results[0], fatal)
	}
	if f.State() != before {
		t.Error("a batch without its views was published")
	}
}

func TestLargeBatchesAreDerivedEarly(t *testing.T) {
	t.Parallel()
	var large Txn
	for i := range 4 * aheadFrom {
		large.Changes = append(large.Changes, Change{Name: Sealed([32]byte{byte(i), byte(i >> 8)}), Value: []byte{1}})
	}
	for name, c := range map[string]struct {
		entry []Txn
		early int
	}{
		"sealed records":         {[]Txn{large}, len(large.Changes)},
		"few records":            {[]Txn{{Changes: large.Changes[:aheadFrom-1]}}, 0},
		"an open record follows": {[]Txn{large, BeginTerm(1)}, 0},
	} {
		f, m := New(Options{}), new(mirror)
		if err := f.SetDeriver(m); err != nil {
			t.Fatal(err)
		}
		f.Apply(command(t, 1, c.entry...))
		if checkMirror(t, f.State()); m.early != c.early {
			t.Errorf("%s: %d changes came early, not %d", name, m.early, c.early)
		}
	}
}
