package fsm

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

// model is the state machine as one would explain it.
type model map[Name]Record

func (m model) apply(index uint64, txns []Txn) []Verdict {
	verdicts := []Verdict{}
	for _, t := range txns {
		v := Verdict{Revision: index}
		for _, g := range t.Guards {
			if m[g.Name].Revision != g.Revision {
				v.Failed = append(v.Failed, g.Name)
			}
		}
		slices.Sort(v.Failed)
		for _, c := range t.Changes {
			if v.Failed == nil && c.Value == nil {
				delete(m, c.Name)
			} else if v.Failed == nil {
				m[c.Name] = Record{c.Value, index}
			}
		}
		verdicts = append(verdicts, v)
	}
	return verdicts
}

func (m model) contents() []named {
	list := []named{}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		list = append(list, named{name, m[name]})
	}
	return list
}

// someTxn draws a transaction over few names, whose guards hold more often than not.
func someTxn(t *rapid.T, m model) (x Txn) {
	names := rapid.Map(rapid.IntRange(0, 60), func(i int) Name {
		if i < 6 {
			return Open(fmt.Sprint("member/", i))
		}
		return numbered(i)
	})
	for _, n := range rapid.SliceOfNDistinct(names, 0, 2, rapid.ID).Draw(t, "guards") {
		revision := m[n].Revision
		if rapid.IntRange(0, 9).Draw(t, "stale") == 0 {
			revision++
		}
		x.Guards = append(x.Guards, Guard{n, revision})
	}
	for _, n := range rapid.SliceOfNDistinct(names, 0, 12, rapid.ID).Draw(t, "changes") {
		var value []byte
		if rapid.IntRange(0, 2).Draw(t, "delete") > 0 {
			value = rapid.SliceOfN(rapid.Byte(), 0, 9).Draw(t, "value")
		}
		x.Changes = append(x.Changes, Change{Name: n, Value: value})
	}
	return x
}

// TestModel applies one log to two nodes, whose batches differ and one of which restarts from its
// snapshots, and compares both with the model and with each other (B13, I3).
func TestModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m, one, two := model{}, New(Options{}), New(Options{})
		var log []*raft.Log
		var states []*State
		var then [][]named
		for index := uint64(1); index <= 40; index++ {
			txns := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Txn { return someTxn(t, m) }), 0, 4).Draw(t, "txns")
			entry, err := Encode(txns)
			if err != nil {
				t.Fatal(err)
			}
			log = append(log, &raft.Log{Index: index, Data: entry})
			got := one.Apply(log[len(log)-1])
			if diff := cmp.Diff(m.apply(index, txns), got); diff != "" {
				t.Fatalf("verdicts at %d (-want +got):\n%s", index, diff)
			}
			states, then = append(states, one.State()), append(then, m.contents())
			if rapid.IntRange(0, 9).Draw(t, "restart") == 0 {
				one = restarted(t, one)
			}
		}
		for rest := log; len(rest) > 0; {
			n := rapid.IntRange(1, len(rest)).Draw(t, "batch")
			two.ApplyBatch(rest[:n])
			rest = rest[n:]
		}
		if one.State().Digest() != two.State().Digest() {
			t.Errorf("two nodes that applied the same log have different digests")
		}
		for i, s := range append(states, two.State()) {
			if diff := cmp.Diff(then[min(i, len(then)-1)], contents(s)); diff != "" {
				t.Fatalf("state %d (-want +got):\n%s", s.Index(), diff)
			}
			if s.Digest() != digestOf(s) {
				t.Errorf("state %d: the digest is not that of the records", s.Index())
			}
		}
	})
}

func restarted(t *rapid.T, f *FSM) *FSM {
	var file bytes.Buffer
	if err := (&snapshot{state: f.State()}).write(&file); err != nil {
		t.Fatal(err)
	}
	f = New(Options{})
	if err := f.Restore(io.NopCloser(&file)); err != nil {
		t.Fatal(err)
	}
	return f
}

// TestCheckpoints has nodes pass the multiples of 1,024 in batches of their own, some of which Raft
// kept to itself.
func TestCheckpoints(t *testing.T) {
	t.Parallel()
	var log []*raft.Log
	for index := uint64(1); index <= 20*checkpointEvery+5; index++ {
		if index%checkpointEvery != 0 || index%(3*checkpointEvery) == 0 {
			log = append(log, command(t, index, put("a", fmt.Sprint(index))))
		}
	}
	var want []Checkpoint
	for _, batch := range []int{1, 64, 1000, len(log)} {
		f := New(Options{})
		for part := range slices.Chunk(log, batch) {
			f.ApplyBatch(part)
		}
		got := f.State().Checkpoints()
		if len(got) != checkpointsKept || got[len(got)-1].Index != 20*checkpointEvery {
			t.Fatalf("checkpoints after batches of %d: %v", batch, got)
		}
		if want == nil {
			want = got
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("batches of %d (-want +got):\n%s", batch, diff)
		}
	}
}

// TestDigestFormat pins the digest: nodes of different versions compare theirs, and snapshots are
// signed by it.
func TestDigestFormat(t *testing.T) {
	t.Parallel()
	f := New(Options{})
	if got, want := fmt.Sprintf("%x", f.State().Digest()), "076a27c79e5ace2a3d47f9dd2e83e4ff6ea8872b3c2218f66c92b89b55f36560"; got != want {
		t.Errorf("digest of nothing: %s, want %s", got, want)
	}
	f.ApplyBatch([]*raft.Log{command(t, 1, put("a", "value")), command(t, 2, put("b", ""))})
	if got, want := fmt.Sprintf("%x", f.State().Digest()), "b3b4b468596f09f9af100e8eb66e28bf5347e4d079088e9dc73b3245fc47ad71"; got != want {
		t.Errorf("digest of two records: %s, want %s", got, want)
	}
	f.ApplyBatch([]*raft.Log{command(t, 3, remove("a")), command(t, 4, remove("b"))})
	if f.State().Digest() != New(Options{}).State().Digest() {
		t.Error("records that are gone have left a trace")
	}
}
