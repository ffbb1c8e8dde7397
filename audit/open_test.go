package audit

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// reopen opens a log that a crash has left, adds a record, and returns what is in it then.
func reopen(t *testing.T, dir string) ([]string, Report) {
	t.Helper()
	l := open(t, Options{Dir: dir})
	add(t, l, 1000, 1)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return ids(t, dir)
}

// A crash may end the last file at any byte. No whole record is lost, and what was torn is kept.
func TestCrashAtAnyByte(t *testing.T) {
	t.Parallel()
	v := newVictim(t, "n1", 10)
	last := len(v.files) - 1
	path := v.files[last]
	if last == 0 {
		t.Fatal("the log has a single file")
	}
	text := must(os.ReadFile(path))(t)
	crash := func(t *testing.T, size int) {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(v.dir)); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(filepath.Join(dir, filepath.Base(path)), int64(size)); err != nil {
			t.Fatal(err)
		}
		whole := int(v.first[last]) - last + max(bytes.Count(text[:size], []byte("\n"))-1, 0)
		got, report := reopen(t, dir)
		if want := append(upTo(whole), "1000"); !slices.Equal(got, want) {
			t.Errorf("cut at byte %d the log has records %s", size, cmp.Diff(want, got))
		}
		torn := size == 0 || text[size-1] != '\n'
		if torn != (len(report.Repairs) == 1) || report.Unfinished {
			t.Errorf("cut at byte %d the report is %+v", size, report)
		}
	}
	const together = 16 // They wait for the disk most of the time.
	for part := range together {
		t.Run("", func(t *testing.T) {
			t.Parallel()
			for size := part; size < len(text); size += together {
				crash(t, size)
			}
		})
	}
}

// What does not hold together is never thrown away, be it the work of a crash or of a person.
func TestDamagedEndIsSetAside(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(text []byte) []byte{
		"zeros at the end":    func(text []byte) []byte { return append(text, make([]byte, 5000)...) },
		"zeros with an end":   func(text []byte) []byte { return append(append(text, make([]byte, 2*maxLine)...), '\n') },
		"a bit in the middle": func(text []byte) []byte { text[len(text)/2] ^= 1; return text },
		"a bit in the header": func(text []byte) []byte { text[20] ^= 1; return text },
	} {
		t.Run(name, func(t *testing.T) {
			v := newVictim(t, "n1", 10)
			path := v.files[len(v.files)-1]
			damaged := damage(must(os.ReadFile(path))(t))
			if err := os.WriteFile(path, damaged, 0o600); err != nil {
				t.Fatal(err)
			}
			got, report := reopen(t, v.dir)
			if len(got) == 0 || got[len(got)-1] != "1000" || len(report.Repairs) != 1 {
				t.Errorf("the log has %s and reports %+v", got, report)
			}
			kept := must(filepath.Glob(path + ".cut-*"))(t)
			if len(kept) != 1 || !bytes.HasSuffix(damaged, must(os.ReadFile(kept[0]))(t)) {
				t.Errorf("what was cut is not in %s", kept)
			}
			cut := name[0] == 'a'
			if again, err := Verify(v.dir, &v.head); err != nil || cut != (again.Bad != nil) {
				t.Errorf("against the checkpoint: %v, %v", again.Bad, err)
			}
		})
	}
}

// Only the last file can be torn: each is on the disk before the next one exists.
func TestFilesAreSyncedBeforeTheNext(t *testing.T) {
	t.Parallel()
	var unsynced atomic.Int64
	files := 0
	l := open(t, Options{Dir: t.TempDir(), SegmentBytes: 500, create: func(path string) (file, error) {
		if files++; unsynced.Load() > 0 {
			t.Errorf("%s is begun after %d writes that were not synced", path, unsynced.Load())
		}
		return onDisk(func() error { unsynced.Add(1); return nil }, func() error { unsynced.Store(0); return nil })(path)
	}})
	add(t, l, 0, 20)
	if err := l.Close(); err != nil || files < 5 {
		t.Errorf("there are %d files, %v", files, err)
	}
}

// A second process must not take a line that is being written for a torn one.
func TestOneWriterAtATime(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := open(t, Options{Dir: dir})
	if _, err := Open(Options{Dir: dir, Node: "n1"}); !fault.Is(err, fault.Precondition) {
		t.Errorf("the log opens twice: %v", err)
	}
	add(t, l, 0, 1)
	for range 2 {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
	reopen(t, dir)
}
