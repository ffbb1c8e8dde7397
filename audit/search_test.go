package audit

import (
	"context"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// searchable has calls numbered from 0, a second apart from start, in files of the given size.
// Every tenth has no response.
func searchable(t *testing.T, calls int, segment int64) (l *Log, start time.Time) {
	l, err := Open(Options{Dir: t.TempDir() + "/audit", Node: "n1", SegmentBytes: segment})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	start = time.Now().Truncate(time.Second).Add(time.Hour) // after the headers of the files
	var end Position
	for i := range calls {
		request := Record{
			Time: start.Add(time.Duration(i) * time.Second), Kind: Request, ID: strconv.Itoa(i), Path: `secret/data/a "b"`,
			Fields: []Field{{Name: "filler", Value: strings.Repeat("x", 500)}},
		}
		response := request
		response.Kind = Response
		both := []*Record{&request, &response}
		if end, err = l.Append(both[:min(i%10, 1)+1]...); err != nil {
			t.Fatal(err)
		}
		if i%500 == 0 || i == calls-1 {
			if err := l.Written(t.Context(), end); err != nil {
				t.Fatal(err)
			}
		}
	}
	return l, start
}

func TestSearchFindsEachCallOnceAcrossPagesAndFiles(t *testing.T) {
	t.Parallel()
	const calls = 3000
	l, start := searchable(t, calls, 3*maxLine) // more than is read at once
	if files, _ := segments(l.dir); len(files) < 2 {
		t.Fatal("the log has one file")
	}
	q := Query{Paths: []string{`secret/data/a "b"`}, Since: start.Add(5 * time.Second), Until: start.Add(time.Hour), Limit: 700}
	next := calls - 1
	for !q.Until.IsZero() {
		found, err := l.Search(t.Context(), q)
		if err != nil || len(found.Calls) > q.Limit {
			t.Fatal(len(found.Calls), err)
		}
		for _, c := range found.Calls {
			if c.Request.ID != strconv.Itoa(next) || (c.Response == nil) != (next%10 == 0) {
				t.Fatalf("want call %d, got %s with the response %v", next, c.Request.ID, c.Response)
			}
			next--
		}
		q.Until = found.Reached
	}
	if next != 4 {
		t.Errorf("the search ends before call %d", next)
	}
}

func TestSearchSaysHowFarItHasCome(t *testing.T) {
	t.Parallel()
	l, start := searchable(t, 1200, maxLine)
	q := Query{Since: start.Add(-48 * time.Hour), Until: start.Add(time.Hour), Limit: 2000}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	found, err := l.Search(over, q)
	if left := int(found.Reached.Sub(start)/time.Second) + 1; err != nil || found.Reached.IsZero() || left+len(found.Calls) != 1200 {
		t.Errorf("out of time: %d calls, reached %v, %v", len(found.Calls), found.Reached, err)
	}
	if found, _ = l.Search(t.Context(), q); len(found.Calls) != 1200 || !found.Begins.IsZero() {
		t.Errorf("%d calls, begins %v", len(found.Calls), found.Begins)
	}
	files, _ := segments(l.dir)
	if err := os.Remove(files[0]); err != nil {
		t.Fatal(err)
	}
	if found, _ = l.Search(t.Context(), q); found.Begins.IsZero() {
		t.Error("a file that was moved away is not noticed")
	}
}
