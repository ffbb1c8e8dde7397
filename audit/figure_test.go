package audit

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// history writes a log with 50,000 records a day: reads by 200 callers, and on the first day 1,000
// by "suspect".
func history(b *testing.B, records int) (l *Log, start time.Time) {
	const perDay = 25_000
	l = open(b, Options{Dir: filepath.Join(b.TempDir(), "audit"), Cluster: "c1"})
	start = time.Now().Add(-time.Duration(records/2/perDay+1) * 24 * time.Hour)
	random, hash := rand.New(rand.NewPCG(1, 1)), make([]byte, 16)
	for i := range records / 2 {
		caller := random.IntN(200)
		r := Record{
			Time: start.Add(time.Duration(i)*24*time.Hour/perDay + time.Duration(random.IntN(1e9))), Kind: Request, ID: fmt.Sprintf("%016x%08x", random.Uint64(), random.Uint32()),
			Edge: "grpc", Remote: fmt.Sprintf("10.2.0.%d:%d", caller, 40000+random.IntN(8)), Verb: "read", Path: fmt.Sprintf("secret/data/app%d/key%d", caller, random.IntN(10)),
			Identity: Identity{Kind: "token", Name: fmt.Sprint("app", caller), ID: fmt.Sprintf("%032x", uint64(caller)*0x9e3779b97f4a7c15)}, Decision: "allowed",
		}
		if i < perDay && i%(perDay/1000) == 0 {
			r.Identity.Name = "suspect"
		}
		for j := range hash {
			hash[j] = byte(caller*j + int(r.Path[len(r.Path)-1]))
		}
		response := r
		response.Kind, response.Duration = Response, time.Duration(100+random.IntN(900))*time.Microsecond
		response.Time, response.Revision, response.Fields = r.Time.Add(response.Duration), fmt.Sprint(i/100), []Field{{Name: "object", Hash: hash}}
		if end := must(l.Append(&r, &response))(b); i%1000 == 999 {
			if err := l.Synced(b.Context(), end); err != nil {
				b.Fatal(err)
			}
		}
	}
	return l, start
}

func closedBytes(b *testing.B, l *Log) (size int64) {
	files := must(segments(l.dir))(b)
	for _, file := range files[:len(files)-1] {
		size += storedSize(file) + storedSize(l.indexPath(file))
	}
	return size
}

// BenchmarkOldestDay searches two compressed logs of which one has ten times as many days. The
// figures are medians of 11 alternating searches. The targets are a ratio of at most 2 between the
// logs, and a compression by at least 5.
func BenchmarkOldestDay(b *testing.B) {
	var searches []func() time.Duration
	var plain, compressed int64
	for _, records := range []int{500_000, testsize.Rounds(5_000_000, 1_000_000)} {
		l, start := history(b, records)
		plain = closedBytes(b, l)
		tidy(b, l, Retention{Compress: true})
		compressed = closedBytes(b, l)
		searches = append(searches, func() time.Duration {
			began := time.Now()
			found := must(l.Search(b.Context(), Query{By: "suspect", Since: start, Until: start.Add(24 * time.Hour), Limit: 1000}))(b)
			if len(found.Calls) != 1000 {
				b.Fatalf("%d results", len(found.Calls))
			}
			return time.Since(began)
		})
	}
	var small, large []time.Duration
	for b.Loop() {
		for range 11 {
			small, large = append(small, searches[0]()), append(large, searches[1]())
		}
	}
	median := func(all []time.Duration) float64 { return slices.Sorted(slices.Values(all))[len(all)/2].Seconds() }
	b.ReportMetric(1000*median(small), "ms-small")
	b.ReportMetric(median(large)/median(small), "large/small")
	b.ReportMetric(float64(plain)/float64(compressed), "plain/compressed")
}
