package fsm

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/hashicorp/raft"
)

// TestTransactions runs the cases in testdata/transactions. A line is a transaction of words: "a@3"
// guards the revision of the open record a, "a=x" puts a value, "-a" deletes. The lines of a
// command are one entry, and "---" begins the next entry of the batch. After a change on purpose,
// `go test ./fsm -run TestTransactions -rewrite` writes the results anew.
func TestTransactions(t *testing.T) {
	t.Parallel()
	f := New(Options{})
	var saved bytes.Buffer
	datadriven.RunTest(t, "testdata/transactions", func(t *testing.T, d *datadriven.TestData) string {
		switch d.Cmd {
		case "apply":
			return applyText(t, f, d.Input)
		case "configuration":
			f.StoreConfiguration(f.State().Index()+1, raft.Configuration{})
		case "save":
			saved.Reset()
			if err := (&snapshot{state: f.State()}).write(&saved); err != nil {
				t.Fatal(err)
			}
		case "restore":
			if err := f.Restore(io.NopCloser(bytes.NewReader(saved.Bytes()))); err != nil {
				t.Fatal(err)
			}
		default:
			t.Fatalf("unknown command %q", d.Cmd)
		}
		return describe(f.State())
	})
}

func applyText(t *testing.T, f *FSM, text string) string {
	var logs []*raft.Log
	for i, lines := range strings.Split(text, "\n---\n") {
		var txns []Txn
		for line := range strings.Lines(lines) {
			txns = append(txns, parseTxn(t, line))
		}
		entry, err := Encode(txns)
		if err != nil {
			return "refused: " + err.Error()
		}
		logs = append(logs, &raft.Log{Index: f.State().Index() + 1 + uint64(i), Data: entry})
	}
	var out strings.Builder
	for _, result := range f.ApplyBatch(logs) {
		for _, v := range result.([]Verdict) {
			if v.Committed() {
				fmt.Fprintf(&out, "%d committed\n", v.Revision)
			} else {
				fmt.Fprintf(&out, "%d failed: %v\n", v.Revision, v.Failed)
			}
		}
	}
	return out.String() + describe(f.State())
}

func parseTxn(t *testing.T, line string) (x Txn) {
	for _, word := range strings.Fields(line) {
		if word == "nothing" {
			continue
		}
		if name, ok := strings.CutPrefix(word, "-"); ok {
			x.Changes = append(x.Changes, Change{Name: Open(name)})
		} else if name, value, ok := strings.Cut(word, "="); ok {
			x.Changes = append(x.Changes, Change{Name: Open(name), Value: []byte(value)})
		} else if name, revision, ok := strings.Cut(word, "@"); ok {
			n, err := strconv.ParseUint(revision, 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			x.Guards = append(x.Guards, Guard{Open(name), n})
		} else {
			t.Fatalf("what does %q mean?", word)
		}
	}
	return x
}

func describe(s *State) string {
	out := fmt.Sprintf("state %d:", s.Index())
	for name, r := range s.Scan("o/") {
		out += fmt.Sprintf(" %s@%d=%s", strings.TrimPrefix(string(name), "o/"), r.Revision, r.Value)
	}
	return out
}
