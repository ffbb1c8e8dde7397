package audit

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
)

func tidy(t testing.TB, l *Log, r Retention) {
	t.Helper()
	if err := l.Tidy(t.Context(), r); err != nil {
		t.Fatal(err)
	}
}

func TestUntouchedLogPassesAfterCompressionAndRetention(t *testing.T) {
	t.Parallel()
	s := newSigning(t, 6)
	l, trust := s.logs[0], Trust{Keys: s.keys}
	before := linesIn(t, l.dir)
	tidy(t, l, Retention{Compress: true})
	if plain := must(filepath.Glob(filepath.Join(l.dir, "*.jsonl")))(t); len(plain) != 1 {
		t.Errorf("plain files are left: %v", plain)
	}
	if diff := cmp.Diff(before, linesIn(t, l.dir)); diff != "" {
		t.Error(diff)
	}
	recent := 0
	if err := l.Recent(1<<20, func(*Record) { recent++ }); err != nil || recent < 13 {
		t.Errorf("%d recent records, %v", recent, err)
	}
	if bad := firstFinding(t, trust, l.dir, s.logs[1].dir); bad != nil {
		t.Fatalf("after compression: %v", bad)
	}

	tidy(t, l, Retention{Compress: true, MaxBytes: 20_000})
	for range 2 { // before and after a checkpoint covers the deletion
		r := must(VerifyAll([]string{l.dir, s.logs[1].dir}, trust))(t)[0]
		if r.Bad != nil || r.First == 0 || !r.Deleted || r.Anchor == nil {
			t.Fatalf("after retention: %+v, %v", r, r.Bad)
		}
		s.round()
	}
	files := must(segments(l.dir))(t)
	if indexes := must(os.ReadDir(l.indexDir()))(t); len(indexes) >= len(files) {
		t.Errorf("%d indexes are left for %d files", len(indexes), len(files))
	}

	// One more file is gone than retention has deleted.
	if err := os.Remove(files[0] + compressedSuffix); err != nil {
		t.Fatal(err)
	}
	first, _ := segmentFirst(files[0])
	if bad := firstFinding(t, trust, l.dir); bad == nil || bad.Record != first {
		t.Errorf("the file from record %d on is missing: %v", first, bad)
	}
}

func TestDamagedCompressedFileIsAFinding(t *testing.T) {
	t.Parallel()
	l := newSigning(t, 3).logs[0]
	tidy(t, l, Retention{Compress: true})
	file := must(segments(l.dir))(t)[1]
	stored := must(os.ReadFile(file + compressedSuffix))(t)
	stored[len(stored)/2] ^= 1
	writeLines(t, file+compressedSuffix, []string{string(stored)})
	first, _ := segmentFirst(file)
	if bad := firstFinding(t, Trust{}, l.dir); bad == nil || bad.Record < first || bad.File != filepath.Base(file) {
		t.Errorf("got %+v", bad)
	}
}

func TestRetentionKeepsUndeliveredRecords(t *testing.T) {
	t.Parallel()
	l := newSigning(t, 6).logs[0]
	needed, _ := segmentFirst(must(segments(l.dir))(t)[2])
	r := Retention{MaxBytes: 1, Needed: func() Position { return Position(needed + 1) }}
	if err := l.Tidy(t.Context(), r); !errors.Is(err, ErrUndelivered) {
		t.Errorf("got %v", err)
	}
	if _, report := ids(t, l.dir); report.First != needed {
		t.Errorf("the log begins at record %d, and %d is needed", report.First, needed+1)
	}
	r.DeleteUndelivered = true
	tidy(t, l, r)
	if _, report := ids(t, l.dir); report.Files > 2 || !strings.Contains(strings.Join(linesIn(t, l.dir), ""), `"undelivered":"true"`) {
		t.Errorf("%+v", report)
	}
}

// A node with little traffic would never fill its first file.
func TestRetentionByAge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := open(t, Options{Dir: filepath.Join(t.TempDir(), "audit")})
		add(t, l, 0, 1)
		tidy(t, l, Retention{})
		needed := Position(0)
		r := Retention{MaxAge: time.Minute, Needed: func() Position { return needed }, DeleteUndelivered: true}
		check := func(when string, want ...string) {
			t.Helper()
			tidy(t, l, r)
			if got, _ := ids(t, l.dir); !cmp.Equal(got, want) {
				t.Errorf("%s: the log has %v", when, got)
			}
		}
		// The log is closed while the day passes, so that its timers do not fire 170,000 times.
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(maxSegmentAge)
		l = open(t, Options{Dir: l.dir})
		check("when the file is closed", "0")
		add(t, l, 1, 1)
		time.Sleep(2 * time.Minute)
		check("while it is needed", "0", "1")
		needed = l.End()
		check("at last", "1")
	})
}

func TestSearchReadsFilesInEveryForm(t *testing.T) {
	t.Parallel()
	l, start := searchable(t, 1200, 300_000)
	count := func(when string) {
		t.Helper()
		found := must(l.Search(t.Context(), Query{Since: start, Until: start.Add(time.Hour), Limit: 2000, Result: "ok"}))(t)
		if len(found.Calls) != 1080 {
			t.Errorf("%s: %d calls", when, len(found.Calls))
		}
	}
	count("without an index")
	files := must(segments(l.dir))(t)
	writeLines(t, l.indexPath(files[0]), []string{"damaged"})
	writeLines(t, l.indexPath(files[1]), []string{string(must(os.ReadFile(l.indexPath(files[2])))(t))})
	count("with wrong indexes")
	tidy(t, l, Retention{Compress: true})
	count("compressed")
	in := must(openSegment(files[0]))(t)
	defer in.Close()
	writeLines(t, files[0]+compressedSuffix, []string{string(must(zstd.NewWriter(nil))(t).EncodeAll(must(io.ReadAll(in))(t), nil))})
	count("compressed by another program")
}

// One node that started 40 days ahead deleted files that were a minute old.
func TestRetentionWithWrongClocks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, began := open(t, Options{Dir: filepath.Join(t.TempDir(), "audit")}), time.Now()
		add(t, l, 0, 1)
		for range 2 {
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(40 * maxSegmentAge)
			l = open(t, Options{Dir: l.dir})
			for _, verified := range []time.Time{{}, began} {
				tidy(t, l, Retention{MaxAge: time.Hour, Now: func() time.Time { return verified }})
			}
		}
		if got, _ := ids(t, l.dir); len(got) != 1 {
			t.Errorf("by unverified time, the log has %v", got)
		}
		tidy(t, l, Retention{MaxAge: time.Hour, Now: time.Now})
		if got, _ := ids(t, l.dir); len(got) != 0 {
			t.Errorf("by verified time, the log has %v", got)
		}
	})
}

func TestSizeShortensRetention(t *testing.T) {
	t.Parallel()
	l, r := newSigning(t, 6).logs[0], Retention{MaxAge: 400 * 24 * time.Hour, MaxBytes: 1}
	if at := l.ShortenedTo(r); !at.IsZero() {
		t.Errorf("a whole log is shortened to %v", at)
	}
	tidy(t, l, r)
	if l.ShortenedTo(r).IsZero() {
		t.Error("the displaced records are not reported")
	}
	for _, other := range []Retention{{MaxAge: r.MaxAge, MaxBytes: 1 << 30}, {MaxAge: 1, MaxBytes: 1}, {MaxBytes: 1}, {MaxAge: r.MaxAge}} {
		if at := l.ShortenedTo(other); !at.IsZero() {
			t.Errorf("%+v shortens the log to %v", other, at)
		}
	}
}
