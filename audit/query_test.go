package audit

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// The index may skip only what does not fit, however values are spelled and wherever a response is.
func TestIndexedSearchAgreesWithReadingEverything(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(testsize.Seed(t), 11))
	pick := func(values ...string) string { return values[random.IntN(len(values))] }
	names := []string{"alice", "Bob", `q"uo\te\`, "Zoë", "tab\t"}
	paths := []string{"secret/data/a", "secret/data/a/b", "secret/data/ab", `secret/data/"x`, ordersPath + "o1/approve"}
	l, start := open(t, Options{Dir: filepath.Join(t.TempDir(), "audit"), SegmentBytes: 400_000}), time.Now().Truncate(time.Second)
	var all []Call
	var late []*Record
	write := func(r ...*Record) {
		if err := l.Written(t.Context(), must(l.Append(r...))(t)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 2000 {
		// Values cluster in time, so that the index has blocks to skip.
		r := &Record{
			Time: start.Add(time.Duration(i) * time.Second), Kind: Request, ID: fmt.Sprint("r", i/2, "/", i%2), Namespace: pick("", "", "a", "a/b", "ab"),
			Path: paths[(i/300+random.IntN(2))%len(paths)], Identity: Identity{Name: names[i/400]}, Fields: []Field{{Name: "time", Value: strings.Repeat("x", 200)}},
		}
		c, response := Call{Request: r}, *r
		response.Kind, response.Error = Response, pick("", "", "", "denied")
		// Metadata, which a token's creator chooses, must not change the result.
		response.Decision, response.Duration = "allowed", time.Duration(random.IntN(4))*time.Millisecond
		response.Metadata = map[string]string{"decision": "allowed", pick("duration_us", "error", "team"): "1"}
		switch random.IntN(20) {
		case 0:
			r.Kind, r.Identity, r.Namespace, r.Path = Event, Identity{}, "", "sys/rotation/failed"
			r.Fields = []Field{{Name: "path", Value: pick(paths...)}, {Name: "incident", Value: pick("INC-1", "INC-2")}, {Name: "namespace_id", Value: pick("", "id-a")}}
			write(r)
		case 1:
			write(r)
		case 2:
			c.Response, late = &response, append(late, &response)
			write(r)
		default:
			c.Response = &response
			write(r, &response)
		}
		if all = append(all, c); i%250 == 249 {
			write(late...)
			late = nil
		}
	}
	tidy(t, l, Retention{Compress: true})
	describe := func(c Call) string { return c.Request.ID + " " + c.Result() }
	nonempty := 0
	for range testsize.Rounds(1000, 40) {
		q := Query{
			Namespace: pick("", "", "a"), Below: random.IntN(2) == 0, NamespacePaths: map[string]string{"id-a": "a"}, Events: true, NoRequests: random.IntN(8) == 0,
			By: pick("", "", strings.ToUpper(pick(names...))), Result: pick("", "", "", "ok", "denied", "unknown", ResultFailed),
			Since: start.Add(time.Duration(random.IntN(500)) * time.Second), Until: start.Add(time.Duration(1500+random.IntN(600)) * time.Second), Limit: 150,
		}
		switch random.IntN(4) {
		case 0:
			q.Paths = []string{pick(paths...)}
		case 1:
			q.Incidents = []string{"INC-1", "o1"}
		case 2:
			q.ID = "r" + strconv.Itoa(300+random.IntN(400)) + pick("", "/1")
		}
		var want, got []string
		for _, c := range slices.Backward(all) {
			if r := c.Request; newSelector(q).fits(c) && !r.Time.Before(q.Since) && r.Time.Before(q.Until) && (r.Kind == Event || !q.NoRequests) {
				want = append(want, describe(c))
			}
		}
		for page := q; !page.Until.IsZero(); {
			found := must(l.Search(t.Context(), page))(t)
			for _, c := range found.Calls {
				got = append(got, describe(c))
			}
			page.Until = found.Reached
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("%+v:\n%s", q, diff)
		}
		nonempty += min(len(want), 1)
	}
	if nonempty < 5 {
		t.Errorf("only %d queries have results", nonempty)
	}
}

func TestTailYieldsEachCompletedCallOnce(t *testing.T) {
	t.Parallel()
	l, _ := searchable(t, 1200, 300_000)
	q := Query{Limit: 333}
	if calls, next, err := l.Tail(t.Context(), q, 1<<62); err != nil || len(calls) > 0 || next != l.End() {
		t.Fatalf("from beyond the end: %d calls, position %d, %v", len(calls), next, err)
	}
	var got, want []string
	for at := Position(0); at < l.End(); {
		calls, next, err := l.Tail(t.Context(), q, at)
		if at = next; err != nil || len(calls) > q.Limit {
			t.Fatal(len(calls), err)
		}
		for _, c := range calls {
			got = append(got, c.Request.ID+c.Request.Kind.String())
		}
	}
	for i := range 1200 {
		if i%10 != 0 {
			want = append(want, strconv.Itoa(i)+"request")
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestRequestsContinueWhereTheyStopped(t *testing.T) {
	t.Parallel()
	l, start := searchable(t, 1200, 300_000)
	over, cancel := context.WithCancel(t.Context())
	cancel()
	r, seen, passes := Range{Since: start.Add(100 * time.Second), Until: start.Add(time.Hour), Wanted: func([]byte) bool { return true }}, map[string]int{}, 0
	for ; passes == 0 || r.Before > 0; passes++ {
		r.Before = must(l.Requests(over, r, func(r *Record) error { seen[r.ID]++; return nil }))(t).Rest
	}
	if passes < 5 || len(seen) != 1100 || slices.Max(slices.Collect(maps.Values(seen))) != 1 {
		t.Errorf("%d requests in %d passes", len(seen), passes)
	}
}
