package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func content(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

// crashed returns a copy of the files of a store that runs.
func crashed(t *testing.T, s *Store) (path string) {
	t.Helper()
	s.journal.mover.Wait()
	path = filepath.Join(t.TempDir(), "raft.db")
	must(t, os.WriteFile(path, content(t, s.path), 0o600), os.WriteFile(journalPath(path), content(t, journalPath(s.path)), 0o600))
	return path
}

func TestJournalSurvivesACrash(t *testing.T) {
	t.Parallel()
	s := start(t, filepath.Join(t.TempDir(), "raft.db"))
	want := append(entries(1, 10), &raft.Log{Index: 11})
	must(t, s.StoreLogs(want[:4]), s.StoreLogs(want[4:]), s.SetUint64([]byte(voteTerm), 7), s.Set([]byte(voteFor), []byte("n1")))
	if stored, _ := s.disk.LastIndex(); stored != 0 {
		t.Fatal("the entries are in bolt already")
	}
	s = start(t, crashed(t, s))
	for _, want := range want {
		got := new(raft.Log)
		must(t, s.GetLog(want.Index, got))
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("entry %d:\n%s", want.Index, diff)
		}
	}
	if got := vote(t, s); got != "7 n1" {
		t.Errorf("the vote is %q", got)
	}
}

func TestOneSyncABatch(t *testing.T) {
	t.Parallel()
	s, d, _ := overFaulty(t)
	must(t, s.StoreLog(entry(1)))
	var changes []string
	d.before = func(change string, _, _ uint64) error {
		changes = append(changes, change)
		return nil
	}
	must(t, s.StoreLogs(entries(2, 60)))
	if !slices.Equal(changes, []string{"write", "sync"}) {
		t.Errorf("a batch costs %q", changes)
	}
}

// Versions without a journal would lose what is in it alone, and never shred it.
func TestCleanStopLeavesNothingInTheJournal(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	format := func(s *Store) byte {
		b, err := s.disk.Get([]byte(stableKey))
		must(t, err)
		return b[0]
	}
	s := start(t, path)
	must(t, s.StoreLogs(secrets(1, 10)))
	if format(s) != formatJournal {
		t.Error("older versions are not kept out")
	}
	must(t, s.Close())
	if bytes.Contains(content(t, journalPath(path)), []byte("secret")) {
		t.Error("the journal still has entries")
	}
	must(t, os.Remove(journalPath(path)), whole(path, 1, 10))
	if format(start(t, path)) != formatBolt {
		t.Error("older versions are still kept out")
	}
}

// Any bit that goes bad stops the node, also in the newest record, which was acknowledged.
func TestDamageOfTheJournalIsNoticed(t *testing.T) {
	t.Parallel()
	m := newMachine()
	s, err := m.open()
	must(t, err)
	for i := range uint64(12) {
		must(t, s.StoreLogs(secrets(i+1, i+1)))
	}
	refused := func(what string, damage func(b []byte)) {
		t.Helper()
		bad := m.killed()
		damage(bad.seen)
		if _, err := bad.open(); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("%s: %v", what, err)
		}
	}
	for at := 0; at < len(m.seen); at += 7 {
		refused(fmt.Sprint("byte ", at), func(b []byte) { b[at] ^= 1 << (at % 8) })
	}
	for place := range uint64(smallRing) {
		refused(fmt.Sprint("zeros in sector ", place), func(b []byte) { clear(image(b).at(place)) })
		refused(fmt.Sprint("another sector in place of ", place), func(b []byte) { copy(image(b).at(place), image(b).at(place+1)) })
	}
	// A write that the disk has lost looks torn, but a later record shows that it was synced.
	for position := s.journal.ring.end - s.journal.pending.size(); position < s.journal.ring.end-3; position++ {
		refused(fmt.Sprint("lost write at ", position), func(b []byte) {
			copy(image(b).at(position), appendSector(nil, s.journal.ring.id, 0, 0, 0, nil))
		})
	}
}

func TestWrongJournalIsRefused(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	s := start(t, path)
	must(t, s.StoreLogs(entries(1, 10)))
	earlierRun := content(t, journalPath(path))
	must(t, s.Close())
	s = start(t, path)
	must(t, s.StoreLogs(entries(11, 20)))
	beforeDeletion := content(t, journalPath(path))
	must(t, s.DeleteRange(15, 20), s.StoreLogs(entries(15, 16)))
	beforeMove := content(t, journalPath(path))
	must(t, s.StoreLogs(entries(17, 18)), s.move(), s.StoreLog(entry(19)))
	now := content(t, journalPath(path))
	for _, c := range []struct {
		name    string
		journal []byte
		says    string
	}{
		{"missing", nil, "missing"},
		{"truncated", now[:len(now)-1], "truncated"},
		{"of an earlier run", earlierRun, "another run"},
		{"from before a deletion", beforeDeletion, "older"},
		{"from before what bolt has", beforeMove, "older"},
	} {
		copied := crashed(t, s)
		must(t, os.Remove(journalPath(copied)))
		if c.journal != nil {
			must(t, os.WriteFile(journalPath(copied), c.journal, 0o600))
		}
		if _, err := Open(Options{Path: copied}); !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", c.name, err)
		}
		// The refusal has changed nothing.
		must(t, os.WriteFile(journalPath(copied), now, 0o600))
		if first, last := bounds(t, start(t, copied)); first != 1 || last != 19 {
			t.Errorf("%s, then the right one: the log goes from %d to %d", c.name, first, last)
		}
	}
}

// An older raft.db joined the journal wherever the indexes fitted, and brought back deleted entries
// or an old term.
func TestOlderBoltIsRefused(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Store) error{
		"deletion": func(s *Store) error { return errors.Join(s.DeleteRange(8, 10), s.StoreLogs(entries(8, 10))) },
		"term":     func(s *Store) error { return s.SetUint64([]byte(currentTerm), 4) },
	} {
		m := newMachine()
		s, err := m.open()
		must(t, err, s.StoreLogs(entries(1, 10)), s.move())
		older := m.killed()
		must(t, change(s), s.StoreLogs(entries(11, 15)))
		older.seen = m.seen
		if _, err := older.open(); !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), "newer") {
			t.Errorf("from before a %s: %v", name, err)
		}
	}
}

func TestShreddedEntriesLeaveTheJournal(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	s := start(t, path)
	left := func() bool {
		return bytes.Contains(append(content(t, path), content(t, journalPath(path))...), []byte("secret 00000"))
	}
	must(t, s.StoreLogs(secrets(1, 20)), s.move(), s.StoreLogs(secrets(21, 30)))
	if !left() {
		t.Fatal("the entries were never there")
	}
	if must(t, s.Shred(10)); left() {
		t.Error("the entries are still there")
	}
	must(t, s.StoreLogs(secrets(31, 40)), whole(crashed(t, s), 10, 40))
}

// While bolt is busy, entries are taken until the journal is full. Then they wait.
func TestSlowBoltBoundsTheJournal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, d, _ := overFaulty(t)
		busy := make(chan struct{})
		d.before = func(change string, _, _ uint64) error {
			if change == "store" {
				<-busy
			}
			return nil
		}
		const all = 4000 // 5 MB
		var writer sync.WaitGroup
		writer.Go(func() {
			for i := uint64(1); i <= all; i += 100 {
				if err := s.StoreLogs(secrets(i, i+99)); err != nil {
					t.Error(err)
				}
			}
		})
		synctest.Wait()
		if size := s.journal.pending.size(); size > ringSectors || size < ringSectors*9/10 {
			t.Errorf("%d sectors wait for bolt", size)
		}
		close(busy)
		writer.Wait()
		synctest.Wait()
		if _, last := bounds(t, s); last != all || s.journal.pending.size() >= pieceSectors {
			t.Errorf("the log ends at %d, and %d sectors still wait", last, s.journal.pending.size())
		}
	})
}

// Raft reads and compacts in other goroutines than it appends in. No entry is missed on its way
// from the journal into bolt.
func TestEntriesAreFoundWhileTheyMove(t *testing.T) {
	t.Parallel()
	s, _, _ := overFaulty(t)
	s.journal.piece = 8
	must(t, s.StoreLog(entry(1)))
	const all = 3000
	var reader sync.WaitGroup
	reader.Go(func() {
		for oldest, last := uint64(1), uint64(0); last < all; {
			first, err := s.FirstIndex()
			if err == nil {
				last, err = s.LastIndex()
			}
			s.recent.clear()
			for i := first; i <= last && err == nil; i++ {
				err = s.GetLog(i, new(raft.Log))
			}
			if err != nil || first != oldest {
				t.Errorf("the log goes from %d to %d, and should begin at %d: %v", first, last, oldest, err)
				return
			}
			if last > oldest+100 {
				oldest = last - 50
				if err := s.DeleteRange(0, oldest-1); err != nil {
					t.Error(err)
				}
			}
		}
	})
	for i := uint64(2); i <= all; i += 3 {
		must(t, s.StoreLogs(entries(i, i+2)))
	}
	reader.Wait()
}

// Whatever a journal holds, even behind right checksums: it gives entries that continue bolt, or
// counts as damaged.
func FuzzJournal(f *testing.F) {
	m := newMachine()
	s, err := m.open()
	must(f, err, s.StoreLogs(entries(1, 3)), s.StoreLogs(secrets(4, 4)), s.StoreLogs(entries(5, 6)))
	f.Add(m.seen, s.stable.mark.first, uint64(0))
	f.Add(m.seen, s.stable.mark.first, uint64(3))
	f.Add(record{after: 2, logs: entries(3, 4)}.encode(nil), uint64(1), uint64(2))
	f.Fuzz(func(t *testing.T, b []byte, first, stored uint64) {
		if r, ok := decodeRecord(b); ok && len(r.encode(nil)) > len(b) {
			t.Error("a record is longer than its bytes")
		}
		var im image
		for sector := range slices.Chunk(b[:len(b)/sectorSize*sectorSize], sectorSize) {
			position, number, count := header(sector)
			im = appendSector(im, 1, position, number, count, sector[sectorHead:][:sectorBytes])
		}
		if len(im) == 0 {
			return
		}
		logs, err := decodeRing(im, mark{1, first}, 0, stored)
		if err != nil && !errors.Is(err, ErrCorrupt) || !(record{after: stored, logs: logs}).ascends() {
			t.Errorf("%d entries after %d: %v", len(logs), stored, err)
		}
	})
}
