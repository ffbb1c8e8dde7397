package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

func start(t *testing.T, path string) *Store {
	t.Helper()
	s, err := Open(Options{Path: path, Fatal: func(err error) { t.Errorf("fatal: %v", err) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func entry(index uint64) *raft.Log {
	l := &raft.Log{Index: index, Term: 3, Data: fmt.Appendf(nil, "entry %d", index), AppendedAt: time.Unix(1e9, 5)}
	if index%2 == 0 {
		l.Type, l.Extensions = raft.LogConfiguration, []byte("more")
	}
	return l
}

func entries(from, to uint64) []*raft.Log {
	var logs []*raft.Log
	for i := from; i <= to; i++ {
		logs = append(logs, entry(i))
	}
	return logs
}

func bounds(t *testing.T, s *Store) (first, last uint64) {
	t.Helper()
	first, err := s.FirstIndex()
	last, err2 := s.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	return first, last
}

func TestLogSurvivesARestart(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	s := start(t, path)
	if err := s.StoreLogs(entries(1, 10)); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLog(&raft.Log{Index: 11}); err != nil {
		t.Fatal(err)
	}
	for range 2 { // from the cache, from the disk
		for i := uint64(1); i <= 11; i++ {
			want, got := entry(i), new(raft.Log)
			if i == 11 {
				want = &raft.Log{Index: 11}
			}
			if err := s.GetLog(i, got); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("entry %d:\n%s", i, diff)
			}
		}
		if first, last := bounds(t, s); first != 1 || last != 11 {
			t.Errorf("the log goes from %d to %d", first, last)
		}
		if err := s.GetLog(12, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("an entry that is not there: %v", err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = start(t, path)
	}
}

func vote(t *testing.T, s *Store) string {
	t.Helper()
	term, err := s.GetUint64([]byte(voteTerm))
	who, err2 := s.Get([]byte(voteFor))
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d %s", term, who)
}

// A vote for n1 in term 7 must never be read as one in term 8, for which n1 may lack what others
// have acknowledged.
func TestVoteChangesAsAWhole(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	s := start(t, path)
	if got := vote(t, s); got != "0 " {
		t.Errorf("first vote: %q", got)
	}
	set := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	set(s.SetUint64([]byte(currentTerm), 8))
	set(s.SetUint64([]byte(voteTerm), 7))
	set(s.Set([]byte(voteFor), []byte("n1")))
	set(s.SetUint64([]byte(voteTerm), 8))
	set(s.Close()) // a crash between the two halves
	s = start(t, path)
	if got := vote(t, s); got != "7 n1" {
		t.Errorf("after half a vote in term 8 the vote is %q, want that of term 7", got)
	}
	if s.Term() != 8 {
		t.Errorf("term %d", s.Term())
	}
}

func TestNewerFormatIsRefused(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	s := start(t, path)
	b := s.stable.encode()[:stableHead]
	b[0] = formatJournal + 1
	b = append(b, 0, 0, 0, 0)
	sum := stableSum(b[:stableHead])
	b = append(b[:stableHead], byte(sum>>24), byte(sum>>16), byte(sum>>8), byte(sum))
	if err := s.disk.Set([]byte(stableKey), b); err != nil {
		t.Fatal(err)
	}
	_ = s.Close()
	if _, err := Open(Options{Path: path}); !fault.Is(err, fault.Precondition) {
		t.Errorf("opened data of a newer format: %v", err)
	}
}

func TestOneProcessAtATime(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	start(t, path)
	if _, err := Open(Options{Path: path}); !fault.Is(err, fault.Precondition) {
		t.Errorf("opened twice: %v", err)
	}
}

// Whatever byte of bolt's file goes bad: what is read is what was written, or the node stops. It
// also does not start when an entry cannot be found any more, since Raft reads all that are newer
// than its snapshot. Bolt has two root pages and is content with the older one, so both are
// checked.
func TestDamageIsNoticed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "raft.db")
	s := start(t, path)
	for i := uint64(1); i <= 300; i += 10 {
		if err := s.StoreLogs(entries(i, i+9)); err != nil {
			t.Fatal(err)
		}
	}
	must(t, s.Close())
	s = start(t, path) // so that the term is the last commit
	must(t, s.SetUint64([]byte(currentTerm), 8), s.Close())
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	noticed := 0
	places := []int{os.Getpagesize() + 24} // in the second root page
	for at := 24; at < len(good); at += 509 {
		places = append(places, at)
	}
	for _, at := range places {
		bad := append([]byte(nil), good...)
		bad[at] ^= 0x5a
		copied := filepath.Join(dir, fmt.Sprint(at))
		if err := os.WriteFile(copied, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		switch err := readAll(copied); {
		case errors.Is(err, ErrCorrupt), errors.Is(err, raft.ErrLogNotFound):
			noticed++
		case err != nil:
			t.Errorf("byte %d: %v", at, err)
		}
	}
	if noticed == 0 {
		t.Error("no damage was noticed")
	}
}

// A file that is cut under a running node must not end the process by a signal, which would tell
// nobody why.
func TestFileCutUnderARunningNode(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	var fatal error
	s, err := Open(Options{Path: path, Fatal: func(err error) { fatal = err }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.StoreLogs(entries(1, 2000)); err != nil {
		t.Fatal(err)
	}
	if err := s.move(); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, 8192); err != nil {
		t.Fatal(err)
	}
	if err := s.GetLog(1, new(raft.Log)); !errors.Is(err, ErrCorrupt) || !errors.Is(fatal, ErrCorrupt) {
		t.Errorf("got %v, fatal %v", err, fatal)
	}
}

func readAll(path string) error {
	s, err := Open(Options{Path: path})
	if err != nil {
		return err
	}
	defer s.Close()
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	for i := last; i > 0; i-- {
		l := new(raft.Log)
		if err := s.GetLog(i, l); err != nil {
			return err
		}
		l.AppendedAt = l.AppendedAt.Local()
		if !reflect.DeepEqual(entry(i), l) {
			return fmt.Errorf("entry %d is %+v", i, l)
		}
	}
	if last != 300 || s.Term() != 8 {
		return fmt.Errorf("the log ends at %d, the term is %d", last, s.Term())
	}
	return nil
}
