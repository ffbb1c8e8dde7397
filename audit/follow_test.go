package audit

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// followedLog returns a log with 100 events in several files.
func followedLog(t *testing.T) *Log {
	t.Helper()
	l, err := Open(Options{Dir: filepath.Join(t.TempDir(), "audit"), Node: "n1", Cluster: "c1", SegmentBytes: 2000})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	for i := range 100 {
		p, err := l.Append(&Record{Kind: Event, Time: time.Now(), Path: fmt.Sprint("sys/", i)})
		if err == nil && i%5 == 4 {
			err = l.Synced(t.Context(), p)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return l
}

// followAll reads to the end, and fails unless lines and gaps cover every number once.
func followAll(t *testing.T, f *Follower) (text []byte, gaps []Gap) {
	t.Helper()
	defer f.Close()
	for next := f.Position(); ; {
		line, err := f.Next()
		gap, missing := errors.AsType[*Gap](err)
		switch {
		case err == io.EOF:
			return text, gaps
		case missing && gap.First == next:
			gaps, next = append(gaps, *gap), gap.Last+1
		case err != nil || line.N != next:
			t.Fatalf("got line %d and %v, want line %d", line.N, err, next)
		default:
			text, next = append(append(text, line.Text...), '\n'), next+1
		}
	}
}

func TestFollowerYieldsTheFilesFromAnyPosition(t *testing.T) {
	t.Parallel()
	l := followedLog(t)
	paths, _ := segments(l.dir)
	var lines [][]byte
	for _, path := range paths {
		text, _ := os.ReadFile(path)
		lines = slices.AppendSeq(lines, bytes.Lines(text))
	}
	if len(paths) < 4 {
		t.Fatalf("the log has only %d files", len(paths))
	}
	for from := 0; from <= len(lines); from += 7 {
		for _, f := range []*Follower{l.Follow(Position(from)), FollowDir(l.dir, Position(from))} {
			if got, gaps := followAll(t, f); !bytes.Equal(got, bytes.Join(lines[from:], nil)) || gaps != nil {
				t.Fatalf("from %d: got gaps %v and\n%s", from, gaps, got)
			}
		}
	}
}

func TestFollowerNamesWhatIsMissing(t *testing.T) {
	t.Parallel()
	l := followedLog(t)
	paths, _ := segments(l.dir)
	first := func(i int) Position { n, _ := segmentFirst(paths[i]); return Position(n) }
	text, _ := os.ReadFile(paths[3])
	damaged := first(3) + 2
	text = bytes.Replace(text, fmt.Appendf(nil, `"n":%d,`, damaged), []byte(`"n":99999,`), 1)
	if err := errors.Join(os.Remove(paths[0]), os.Remove(paths[2]), os.WriteFile(paths[3], text, 0o600)); err != nil {
		t.Fatal(err)
	}
	_, gaps := followAll(t, l.Follow(1))
	if diff := cmp.Diff([]Gap{{1, first(1) - 1}, {first(2), first(3) - 1}, {damaged, damaged}}, gaps); diff != "" {
		t.Error(diff)
	}
}

// After a power failure, the numbers of unsynced records are used again.
// Only an intact line revealed the damage before it, so damage at the end went unnoticed.
func TestFollowerCountsADamagedTail(t *testing.T) {
	t.Parallel()
	l := followedLog(t)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	paths, err := segments(l.dir)
	if err != nil {
		t.Fatal(err)
	}
	newest := paths[len(paths)-1]
	intact, err := os.ReadFile(newest)
	if err != nil {
		t.Fatal(err)
	}
	last := intact[bytes.LastIndexByte(intact[:len(intact)-1], '\n')+1:]
	for tail, want := range map[string]uint64{"": 0, "being written": 0, "damaged\n": 1, "damaged\n\n": 2, string(last[:len(last)-9]) + "\n": 1} {
		if err := os.WriteFile(newest, append(bytes.Clone(intact), tail...), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, from := range []Position{0, 57, l.SyncedTo() - 1} {
			f := FollowDir(l.dir, from)
			if _, gaps := followAll(t, f); len(gaps) != 0 || f.DamagedTail() != want {
				t.Errorf("from %d with the tail %q: got the gaps %v and %d damaged lines, want %d", from, tail, gaps, f.DamagedTail(), want)
			}
		}
	}
}

func TestFollowerWaitsForTheSync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := followedLog(t)
		f := l.Follow(l.SyncedTo())
		defer f.Close()
		p, err := l.Append(&Record{Kind: Event})
		if err = errors.Join(err, l.Written(t.Context(), p)); err != nil {
			t.Fatal(err)
		}
		if line, err := f.Next(); err != io.EOF {
			t.Fatalf("got the unsynced line %s, %v", line.Text, err)
		}
		if err := f.Wait(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := f.Next(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestCursorsSurviveRestarts(t *testing.T) {
	t.Parallel()
	l := followedLog(t)
	if got := l.Needed(); got != math.MaxUint64 {
		t.Errorf("without sinks, %d is needed", got)
	}
	reopen := func() {
		t.Helper()
		err := l.Close()
		if err == nil {
			l, err = Open(Options{Dir: l.dir, Node: "n1", Cluster: "c1"})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	defer func() { _ = l.Close() }()
	if err := errors.Join(l.SaveCursor("a", Cursor{Next: 9}), l.SaveCursor("b", Cursor{Next: 50}), l.SaveCursor("done", Cursor{Next: 3, End: 3})); err != nil {
		t.Fatal(err)
	}
	if reopen(); l.Needed() != 9 {
		t.Errorf("after a restart, %d is needed, want 9", l.Needed())
	}
	if err := errors.Join(l.SaveCursor("a", Cursor{Next: 1e6}), os.WriteFile(filepath.Join(l.cursorDir(), "b.json"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if reopen(); l.Cursors()["a"].Next != 0 || l.Cursors()["b"].Next != 0 || len(l.Cursors()) != 3 {
		t.Errorf("cursors that do not match the log are %v, want them at its start", l.Cursors())
	}
}

// Recent passes lines with their line feed, which sent each of them to the slow parser.
func TestLineFeedCostsNothingToParse(t *testing.T) {
	c := chain{node: "n1", last: link([]byte("AAAAAAAAAAAAAAAA"))}
	line := bytes.TrimSpace(c.seal(appendRecord([]byte{0}, &Record{Time: time.Unix(1e9, 0), Kind: Response, ID: "id"}))[1:])
	allocations := func(line []byte) float64 {
		return testing.AllocsPerRun(100, func() {
			if _, err := Parse(line); err != nil {
				t.Fatal(err)
			}
		})
	}
	if without, with := allocations(line), allocations(append(line, '\n')); with > without {
		t.Errorf("a line takes %v allocations with its line feed, and %v without", with, without)
	}
}

// The fast parser agrees with encoding/json, and reads every line that the log writes.
func FuzzScan(f *testing.F) {
	r := &Record{
		Time: time.Unix(1e9, 0), Kind: Response, ID: "id", Edge: "grpc", Remote: "[::1]:1", Namespace: "team", Verb: "write", Path: "a\n\"ä\U000e0041",
		Identity: Identity{"token", "name", "id"}, Decision: "allowed", Error: "invalid", Duration: time.Second, Revision: "1",
		Fields: []Field{{Name: "a", Value: "b"}, {Name: "c", Hash: []byte{1}}}, Input: []Field{{Name: "d", Value: ""}, {Name: "e", Hash: []byte{2}}},
		Mount: "a/", MountType: "kv", Operation: "create", Sudo: true, Policies: []string{"p", "q"}, IdentityPolicies: []string{"r"}, Entity: "e",
		CallerNamespace: "/", Requested: "b", RequestedVerb: "read", WrapTTL: time.Minute, Metadata: map[string]string{"role": "x", "": "y"},
	}
	c := chain{node: "n1", last: link([]byte("AAAAAAAAAAAAAAAA"))}
	line := bytes.TrimSpace(c.seal(appendRecord([]byte{0}, r))[1:])
	if got := new(Record); !scanRecord(string(line), got) || !cmp.Equal(r, got) {
		f.Fatalf("%s is scanned as %+v", line, got)
	}
	f.Add(line)
	f.Fuzz(func(t *testing.T, line []byte) {
		numberOf(line)
		if fast := new(Record); scanRecord(string(line), fast) {
			slow, err := unmarshalRecord(line)
			if diff := cmp.Diff(slow, fast); err != nil || diff != "" {
				t.Fatalf("%s: %v\n%s", line, err, diff)
			}
		}
	})
}
