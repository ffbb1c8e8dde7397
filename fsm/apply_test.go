package fsm

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// TestStop gives an FSM what it cannot apply. It must keep what came before, apply nothing after,
// and say so once.
func TestStop(t *testing.T) {
	t.Parallel()
	newer := encode(t, put("b", "2"))
	newer[0] = resealedFormat + 1
	damaged := encode(t, put("b", "2"))
	damaged[len(damaged)/2]++
	for name, bad := range map[string]*raft.Log{
		"has format 3": {Index: 3, Data: newer},
		"is damaged":   {Index: 3, Data: damaged},
		"malformed":    {Index: 3, Data: rechecked(append(encode(t, put("b", "2")), 0))},
		"after entry":  command(t, 2, put("b", "2")),
		"unknown type": {Index: 3, Type: raft.LogNoop},
	} {
		t.Run(name, func(t *testing.T) {
			var fatal []error
			f := New(Options{Fatal: func(err error) { fatal = append(fatal, err) }})
			f.ApplyBatch([]*raft.Log{command(t, 1, put("a", "1"))})
			results := f.ApplyBatch([]*raft.Log{command(t, 2, put("a", "2")), bad, command(t, 4, put("c", "4"))})
			later := f.Apply(command(t, 5, put("d", "5")))

			if len(fatal) != 1 || !strings.Contains(fault.Detail(fatal[0]), name) {
				t.Fatalf("fatal errors: %v", fatal)
			}
			if diff := cmp.Diff([]Verdict{{Revision: 2}}, results[0]); diff != "" {
				t.Errorf("verdict of the entry before (-want +got):\n%s", diff)
			}
			for i, result := range []any{results[1], results[2], later} {
				if err, ok := result.(error); !ok || !errors.Is(err, fatal[0]) {
					t.Errorf("result %d: %v", i, result)
				}
			}
			if diff := cmp.Diff([]named{{Open("a"), Record{[]byte("2"), 2}}}, contents(f.State())); diff != "" {
				t.Errorf("state (-want +got):\n%s", diff)
			}
			if _, err := f.Snapshot(); !errors.Is(err, fatal[0]) {
				t.Errorf("a snapshot would let Raft drop the entry: %v", err)
			}
		})
	}
}

func TestStopWithoutFatalPanics(t *testing.T) {
	t.Parallel()
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	New(Options{}).Apply(&raft.Log{Index: 1, Data: []byte{9}})
}

func TestEpoch(t *testing.T) {
	t.Parallel()
	f := New(Options{})
	for i, c := range []struct {
		txn  Txn
		want uint64
	}{
		{put("other", "12345678"), 0},
		{put("epoch", "\x00\x00\x00\x00\x00\x00\x01\x02"), 258},
		{put("epoch", "short"), 0},
		{remove("epoch"), 0},
	} {
		f.Apply(command(t, uint64(i+1), c.txn))
		if got := f.State().Epoch(); got != c.want {
			t.Errorf("step %d: epoch %d, want %d", i, got, c.want)
		}
	}
}

// TestApplyKeepsNoEntry checks that a record does not share memory with its entry: Raft may use
// that again, and a small record would keep a large entry alive.
func TestApplyKeepsNoEntry(t *testing.T) {
	t.Parallel()
	f := New(Options{})
	log := command(t, 1, put("a", "value"))
	f.Apply(log)
	clear(log.Data)
	if r, ok := f.State().Get(Open("a")); !ok || string(r.Value) != "value" {
		t.Errorf("record after its entry was overwritten: %q %v", r.Value, ok)
	}
}

// TestStatesNeverChange has readers walk old and new states while the tree below them is rewritten.
func TestStatesNeverChange(t *testing.T) {
	t.Parallel()
	const records = 3000
	f := New(Options{})
	var all Txn
	for i := range records {
		all.Changes = append(all.Changes, Change{Name: numbered(i), Value: []byte{0}})
	}
	f.Apply(command(t, 1, all))

	var readers sync.WaitGroup
	for index := uint64(2); index < 200; index++ {
		if index%20 == 0 {
			s := f.State()
			readers.Go(func() {
				for range 5 {
					if s.Digest() != digestOf(s) {
						t.Errorf("state %d has changed", s.Index())
					}
				}
			})
		}
		var x Txn
		for i := range 40 {
			c := Change{Name: numbered((int(index)*41 + i*7) % records)}
			if i%3 > 0 {
				c.Value = []byte{byte(index)}
			}
			x.Changes = append(x.Changes, c)
		}
		f.Apply(command(t, index, x))
	}
	readers.Wait()
}

// A record that is sealed anew keeps its revision: tokens count as older or newer than an order by
// it, and guards of writes under way must hold.
func TestResealedRecordsKeepTheirRevision(t *testing.T) {
	t.Parallel()
	f := New(Options{})
	apply := func(index uint64, txn Txn) Verdict {
		t.Helper()
		verdicts, ok := f.Apply(&raft.Log{Index: index, Data: encode(t, txn)}).([]Verdict)
		if !ok {
			t.Fatal("the entry was not applied")
		}
		return verdicts[0]
	}
	name := numbered(1)
	apply(1, Txn{Changes: []Change{{Name: name, Value: []byte("old")}}})
	again := Txn{Guards: []Guard{{name, 1}}, Changes: []Change{{Name: name, Value: []byte("anew"), Resealed: true}, {Name: numbered(2), Value: []byte("x"), Resealed: true}}}
	before := f.State().Digest()
	if v := apply(2, again); !v.Committed() {
		t.Fatal(v)
	}
	if r, _ := f.State().Get(name); r.Revision != 1 || string(r.Value) != "anew" {
		t.Errorf("the record is %q at revision %d", r.Value, r.Revision)
	}
	if _, made := f.State().Get(numbered(2)); made || f.State().Digest() == before {
		t.Errorf("a record was made of nothing: %v; or the digest stands for the old value", made)
	}
}
