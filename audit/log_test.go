package audit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/stall"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func open(t testing.TB, o Options) *Log {
	t.Helper()
	if o.Node == "" {
		o.Node = "n1"
	}
	l, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if l.err.Load() == nil {
			_ = l.Close()
		}
	})
	return l
}

// event is a record that tests recognise by its id.
func event(id int) *Record {
	return &Record{Time: time.Unix(1_800_000_000, 0), Kind: Event, ID: strconv.Itoa(id), Path: "secret/data/a"}
}

// add appends events with ids from first on, each in a write of its own.
func add(t testing.TB, l *Log, first, n int) {
	t.Helper()
	for id := first; id < first+n; id++ {
		p, err := l.Append(event(id))
		if err == nil {
			err = l.Written(t.Context(), p)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// ids returns the ids in a log, which must verify, and leaves out records without any.
func ids(t testing.TB, dir string, against ...*Checkpoint) (found []string, report Report) {
	t.Helper()
	report, err := Read(dir, func(r *Record) error {
		if r.ID != "" {
			found = append(found, r.ID)
		}
		return nil
	}, against...)
	if err != nil || report.Bad != nil {
		t.Fatalf("the log does not verify: %v, %v", err, report.Bad)
	}
	return found, report
}

func upTo(n int) (want []string) {
	for i := range n {
		want = append(want, strconv.Itoa(i))
	}
	return want
}

func TestLogGoesOnWhenOpenedAgain(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "audit")
	var heads []*Checkpoint
	for round := range 5 {
		l := open(t, Options{Dir: dir, SegmentBytes: 3000})
		add(t, l, 20*round, 20)
		head := l.Head()
		heads = append(heads, &head)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Append(event(0)); !fault.Is(err, fault.Unavailable) {
			t.Errorf("a closed log takes records: %v", err)
		}
	}
	got, report := ids(t, dir, heads...)
	if diff := cmp.Diff(upTo(100), got); diff != "" {
		t.Error(diff)
	}
	if report.Files < 5 || report.Next != uint64(100+report.Files) || report.Proven != report.Next || report.Node != "n1" {
		t.Errorf("the report is wrong: %+v", report)
	}
	if last := heads[len(heads)-1]; report.Head.Root != last.Root {
		t.Error("log and verifier disagree about the root")
	}
	for _, path := range must(segments(dir))(t) {
		if info := must(os.Stat(path))(t); info.Mode() != 0o600 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
	}
}

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// By G5 every record is there once, and those of one goroutine are in their order.
func TestManyWriters(t *testing.T) {
	t.Parallel()
	const workers, each = 32, 200
	dir := t.TempDir()
	l := open(t, Options{Dir: dir, SegmentBytes: 50_000})
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			for i := range each {
				request, response := event(w), event(w)
				request.Revision, response.Revision = strconv.Itoa(2*i), strconv.Itoa(2*i+1)
				p, err := l.Append(request, response)
				wait := l.Written
				if i%20 == 0 {
					wait = l.Synced
				}
				if err == nil {
					err = wait(t.Context(), p)
				}
				if head := l.Head(); err != nil || head.Size < uint64(p) {
					t.Errorf("after the wait for %d the log has %d records, %v", p, head.Size, err)
					return
				}
			}
		})
	}
	all.Wait()
	head := l.Head()
	next := map[string]int{}
	report, err := Read(dir, func(r *Record) error {
		if r.Revision != strconv.Itoa(next[r.ID]) {
			return fmt.Errorf("writer %s has record %s where %d belongs", r.ID, r.Revision, next[r.ID])
		}
		next[r.ID]++
		return nil
	}, &head)
	if err != nil || report.Bad != nil || report.Proven != head.Size {
		t.Fatal(report, err)
	}
	for w := range workers {
		if got := next[strconv.Itoa(w)]; got != 2*each {
			t.Errorf("writer %d has %d records, not %d", w, got, 2*each)
		}
	}
}

// disk is a file whose write or fsync tests can take over.
type disk struct {
	*os.File
	write, sync func() error
}

func (d *disk) Write(b []byte) (int, error) {
	if d.write != nil {
		if err := d.write(); err != nil {
			return 0, err
		}
	}
	return d.File.Write(b)
}

func (d *disk) Sync() error {
	if d.sync != nil {
		if err := d.sync(); err != nil {
			return err
		}
	}
	return d.File.Sync()
}

func onDisk(write, sync func() error) func(string) (file, error) {
	return func(path string) (file, error) {
		f, err := createFile(path)
		if err != nil {
			return nil, err
		}
		return &disk{File: f.(*os.File), write: write, sync: sync}, nil
	}
}

// After its first error a disk is not asked again: the kernel may have thrown the pages away and
// report success.
func TestFirstErrorIsFinal(t *testing.T) {
	t.Parallel()
	for name, point := range map[string]struct {
		broken func(fail func() error) func(string) (file, error)
		wait   func(*Log, context.Context, Position) error
	}{
		"write": {func(fail func() error) func(string) (file, error) { return onDisk(fail, nil) }, (*Log).Written},
		"fsync": {func(fail func() error) func(string) (file, error) { return onDisk(nil, fail) }, (*Log).Synced},
	} {
		t.Run(name, func(t *testing.T) {
			var broken atomic.Bool
			l := open(t, Options{Dir: t.TempDir(), create: point.broken(func() error {
				if broken.CompareAndSwap(true, false) {
					return syscall.EIO
				}
				return nil
			})})
			add(t, l, 0, 3)
			select {
			case <-l.Failed():
				t.Fatal("the log has failed too early")
			default:
			}
			p, err := l.Append(event(3))
			if err != nil {
				t.Fatal(err)
			}
			broken.Store(true)
			if err := point.wait(l, t.Context(), p); !fault.Is(err, fault.Unavailable) {
				t.Errorf("the wait ends with %v", err)
			}
			<-l.Failed()
			_, err = l.Append(event(4))
			_, late := l.write(uint64(p)) // by somebody who was past the first check
			for _, err := range []error{err, late, l.Written(t.Context(), 1), l.Synced(t.Context(), 1), l.Close()} {
				if !fault.Is(err, fault.Unavailable) {
					t.Errorf("a call after the failure returns %v", err)
				}
			}
		})
	}
}

// G5: on the disk means after an fsync that began later than the write. It fails with the cure
// "audit-fsync" off.
func TestSyncedMeansFsynced(t *testing.T) {
	t.Parallel()
	var written, synced atomic.Int64
	l := open(t, Options{Dir: t.TempDir(), create: onDisk(
		func() error { written.Add(1); return nil },
		func() error { synced.Store(written.Load()); return nil },
	)})
	for i := range 20 {
		p, err := l.Append(event(i))
		if err == nil {
			err = l.Synced(t.Context(), p)
		}
		if err != nil {
			t.Fatal(err)
		}
		if w, s := written.Load(), synced.Load(); s != w {
			t.Fatalf("the log says that all is on the disk after %d writes, but synced only %d", w, s)
		}
	}
}

// Records that nobody waits for are on the disk within 50 ms. It fails with the cure "audit-fsync"
// off.
func TestSyncedSoonInAnyCase(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var synced atomic.Int64
		l := open(t, Options{Dir: t.TempDir(), create: onDisk(nil, func() error { synced.Add(1); return nil })})
		before := synced.Load()
		if _, err := l.Append(event(0)); err != nil {
			t.Fatal(err)
		}
		<-time.After(50 * time.Millisecond)
		synctest.Wait()
		if synced.Load() == before {
			t.Error("there was no fsync within 50 ms")
		}
	})
}

// A stalled disk must not let reads continue unsynced, and must not fail the log.
func TestHangingDisk(t *testing.T) {
	t.Parallel()
	for name, hang := range map[string]func(wait func() error) func(string) (file, error){
		"write": func(wait func() error) func(string) (file, error) { return onDisk(wait, nil) },
		"fsync": func(wait func() error) func(string) (file, error) { return onDisk(nil, wait) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var hanging atomic.Bool
				release := make(chan struct{})
				l := open(t, Options{Dir: t.TempDir(), create: hang(func() error {
					if hanging.Load() {
						<-release
					}
					return nil
				})})
				hanging.Store(true)
				p, err := l.Append(event(0))
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if err := l.Synced(ctx, p); !fault.Is(err, fault.Unavailable) {
					t.Errorf("the wait for a hanging disk ends with %v", err)
				}
				<-time.After(stall.DiskLimit)
				if err := l.Written(ctx, p); err == nil || !l.Stalled() {
					t.Errorf("the log accepts records during a stall: %v", err)
				}
				close(release)
				err = l.Sync()
				if synctest.Wait(); err != nil || l.Stalled() {
					t.Errorf("the log does not resume: %v", err)
				}
				_ = l.Close()
			})
		})
	}
}

func TestFileTakenAway(t *testing.T) {
	t.Parallel()
	for name, take := range map[string]func(path string) error{
		"deleted": os.Remove,
		"moved":   func(path string) error { return os.Rename(path, path+".1") },
		"replaced": func(path string) error {
			return os.Rename(must(os.CreateTemp(filepath.Dir(path), ""))(t).Name(), path)
		},
		"cut":      func(path string) error { return os.Truncate(path, 0) },
		"added to": func(path string) error { return appendTo(path, "x") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				l := open(t, Options{Dir: dir})
				add(t, l, 0, 3)
				start := time.Now()
				if err := take(must(segments(dir))(t)[0]); err != nil {
					t.Fatal(err)
				}
				<-l.Failed()
				if took := time.Since(start); took > time.Second {
					t.Errorf("it was noticed after %v", took)
				}
				if _, err := l.Append(event(3)); !fault.Is(err, fault.Unavailable) {
					t.Errorf("the log goes on: %v", err)
				}
				_ = l.Close()
			})
		})
	}
}

func appendTo(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteString(text)
	return err
}

func TestWaitEndsWithItsContext(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	var hanging atomic.Bool
	l := open(t, Options{Dir: t.TempDir(), create: onDisk(func() error {
		if hanging.Load() {
			<-release
		}
		return nil
	}, nil)})
	hanging.Store(true)
	p := must(l.Append(event(0)))(t)
	first := make(chan error, 1)
	go func() { first <- l.Written(t.Context(), p) }()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	testwait.Eventually(t, l.writing) // or this goroutine would be the one to write
	if err := l.Written(ctx, p); !fault.Is(err, fault.Canceled) {
		t.Errorf("the wait ends with %v", err)
	}
	close(release)
	if err := <-first; err != nil {
		t.Error(err)
	}
}

func (l *Log) writing() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.flight == nil {
		return errors.New("nobody writes")
	}
	return nil
}

func TestRecordsAreBounded(t *testing.T) {
	t.Parallel()
	l := open(t, Options{Dir: t.TempDir()})
	r := event(0)
	r.Path = string(make([]byte, maxLine))
	if _, err := l.Append(r); !fault.Is(err, fault.Invalid) {
		t.Errorf("a record of more than a line's length: %v", err)
	}
	if err := l.Written(t.Context(), 1000); !fault.Is(err, fault.Internal) {
		t.Errorf("a position beyond the end: %v", err)
	}
	add(t, l, 1, 1)
}

func TestRefusesUnsafePlaces(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(dir string) error{
		"world-writable":    func(dir string) error { return os.Chmod(must(dir, os.Mkdir(dir, 0o700))(t), 0o777) },
		"link to a folder":  func(dir string) error { return os.Symlink(t.TempDir(), dir) },
		"file for a folder": func(dir string) error { return os.WriteFile(dir, nil, 0o600) },
		"link for a segment": func(dir string) error {
			target := filepath.Join(t.TempDir(), "x")
			return firstOf(os.Mkdir(dir, 0o700), os.WriteFile(target, nil, 0o600), os.Symlink(target, filepath.Join(dir, segmentName(0))))
		},
		"device for a segment": func(dir string) error {
			return firstOf(os.Mkdir(dir, 0o700), syscall.Mkfifo(filepath.Join(dir, segmentName(0)), 0o600))
		},
		"folder for a segment": func(dir string) error { return os.MkdirAll(filepath.Join(dir, segmentName(0)), 0o700) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "audit")
			if err := prepare(dir); err != nil {
				t.Fatal(err)
			}
			if _, err := Open(Options{Dir: dir, Node: "n1"}); !fault.Is(err, fault.Precondition) {
				t.Errorf("Open returns %v", err)
			}
		})
	}
}

func firstOf(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func TestRefusesLogsOfOthers(t *testing.T) {
	t.Parallel()
	dir, at := t.TempDir(), "c1"
	if err := open(t, Options{Dir: dir, Cluster: at}).Close(); err != nil {
		t.Fatal(err)
	}
	for _, o := range []Options{{Node: "n2", Cluster: at}, {Node: "n1", Cluster: "c2"}, {Node: "n1"}} {
		o.Dir = dir
		if _, err := Open(o); !fault.Is(err, fault.Precondition) {
			t.Errorf("a log of n1 in c1 opens as %s in %q: %v", o.Node, o.Cluster, err)
		}
	}
	if _, err := Open(Options{Dir: dir, Node: "a\nb"}); !fault.Is(err, fault.Invalid) {
		t.Errorf("a bad node id: %v", err)
	}
	newer := []byte(`{"format":2,"what":"ever"}` + "\n")
	if err := os.WriteFile(filepath.Join(dir, segmentName(7)), newer, fs.FileMode(0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(Options{Dir: dir, Node: "n1", Cluster: at}); !fault.Is(err, fault.Precondition) {
		t.Errorf("a log of a newer format opens: %v", err)
	}
	if _, err := Verify(filepath.Join(dir, segmentName(7))); !fault.Is(err, fault.Precondition) {
		t.Errorf("a log of a newer format verifies: %v", err)
	}
}
