package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// secrets returns entries that differ from each other and can be found in a file.
func secrets(from, to uint64) []*raft.Log {
	logs := entries(from, to)
	for _, l := range logs {
		l.Type, l.Extensions, l.Data = raft.LogCommand, nil, []byte(strings.Repeat(fmt.Sprintf("secret %06d ", l.Index), 100))
	}
	return logs
}

// whole reports what is wrong with a file that should have the entries from one to another.
func whole(path string, from, to uint64) error {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	err = db.View(func(tx *bbolt.Tx) (err error) {
		for e := range tx.Check() {
			err = errors.Join(err, e)
		}
		return err
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return err
	}
	s, err := Open(Options{Path: path})
	if err != nil {
		return err
	}
	defer s.Close()
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	if first != from || last != to {
		return fmt.Errorf("the log goes from %d to %d", first, last)
	}
	for _, want := range secrets(from, to) {
		got := new(raft.Log)
		if err := s.GetLog(want.Index, got); err != nil || !bytes.Equal(got.Data, want.Data) {
			return fmt.Errorf("entry %d is damaged: %w", want.Index, err)
		}
	}
	return nil
}

// Bolt leaves the content of pages that it frees, and what a crash has kept it from committing.
// Keys that were destroyed could be read there.
func TestForgottenEntriesLeaveTheFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	s := start(t, path)
	for i := uint64(1); i <= 8000; i += 100 {
		if err := s.StoreLogs(secrets(i, i+99)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.overwriteJournal(); err != nil { // which moves all into bolt
		t.Fatal(err)
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("secret 000000"), info.Size()); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteRange(1, 7900); err != nil {
		t.Fatal(err)
	}
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.overwriteFree(); err != nil {
		t.Fatal(err)
	}
	after, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	left := func(file []byte) (found int) {
		for secret := range bytes.SplitSeq(file, []byte("secret ")) {
			if len(secret) > 6 && string(secret[:6]) <= "007900" && secret[0] == '0' {
				found++
			}
		}
		return found
	}
	if found := left(after); found > 0 || left(before) == 0 {
		t.Fatalf("%d of %d places of deleted entries are left", found, left(before))
	}
	// A crash leaves the file overwritten up to some place.
	for at := 0; at <= len(after); at += max(overwriteStep/2, len(after)/8) {
		copied := filepath.Join(t.TempDir(), "raft.db")
		if err := os.WriteFile(copied, append(after[:at:at], before[at:]...), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := whole(copied, 7901, 8000); err != nil {
			t.Errorf("after a crash at byte %d: %v", at, err)
		}
	}
	if err := errors.Join(s.StoreLogs(secrets(8001, 8500)), s.Close(), whole(path, 7901, 8500)); err != nil {
		t.Error("the log cannot go on:", err)
	}
}

// Each start asks for what was shredded long ago. The file is gone through again only if it has
// older entries.
func TestForgettingTwice(t *testing.T) {
	t.Parallel()
	s := start(t, filepath.Join(t.TempDir(), "raft.db"))
	writes := func() int64 {
		stats := s.disk.Stats()
		return stats.TxStats.GetWrite()
	}
	commits := func(index uint64) int64 {
		t.Helper()
		before := writes()
		if err := s.Shred(index); err != nil {
			t.Fatal(err)
		}
		return writes() - before
	}
	if err := s.StoreLogs(secrets(1, 100)); err != nil {
		t.Fatal(err)
	}
	if commits(50) == 0 || commits(50) != 0 {
		t.Error("what was shredded once is shredded again, or never was")
	}
	if err := errors.Join(s.DeleteRange(1, 100), s.StoreLogs(secrets(10, 60))); err != nil {
		t.Fatal(err)
	}
	if commits(50) == 0 {
		t.Error("older entries that have come back are kept")
	}
}
