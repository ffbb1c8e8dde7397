//go:build linux

package web_test

import (
	"crypto/rand"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

var largeSize = flag.Int("secrets", 100_000, "the number of secrets in the large cluster of TestPageTimes")

func TestPageTimes(t *testing.T) {
	testsize.Bench(t)
	const rounds, small, secret = 9, 1000, "secret/team07/app0/prod/key0"
	t.Attr("target", "each page at most 5 times its time with 1,000 secrets, about 100 ms at most, and under 150 KB")
	t.Attr("method", "two single-node clusters with the example company and 100 equal teams; the median of 9 alternating GETs over TLS on loopback "+
		"of each page that links lead to, and of three searches, each after a write to a secret; the reader has one team")
	worlds := []*world{withSecrets(t, small), withSecrets(t, *largeSize)}
	for _, name := range []string{"admin", "reader"} {
		var visits [2]map[string]*document
		for i, w := range worlds {
			start := time.Now()
			v := w.signIn(name)
			if name == "admin" && i == 1 {
				t.Attr("figure", fmt.Sprintf("the first sign-in, with %d secrets: %v", *largeSize, time.Since(start).Round(time.Millisecond)))
			}
			visits[i] = map[string]*document{}
			for _, d := range v.crawl(1, ".", "secrets", "secrets/show?path="+secret, "secrets/compare?path=secret/team07/app0") {
				visits[i]["/ui/"+pageName(d.Request.URL.Path)] = d
			}
			for _, query := range []string{"key", "app0+env:prod", "nothing"} {
				visits[i]["search "+query] = v.get("secrets?q=" + query)
			}
		}
		for _, page := range slices.Sorted(maps.Keys(visits[1])) {
			var times [2][]time.Duration
			for round := range 2 * rounds {
				i := round % 2
				worlds[i].write("secret/data/team07/changing", fields{"data": fields{"round": round}})
				d := visits[i][page]
				times[i] = append(times[i], d.get(d.Request.URL.String()).hasStatus(http.StatusOK).took)
				slices.Sort(times[i])
			}
			few, many := 1000*times[0][rounds/2].Seconds(), 1000*times[1][rounds/2].Seconds()
			t.Attr("figure", fmt.Sprintf("%s, %s: %.1f ms against %.1f ms, %.1f times, %d KB of HTML", name, page, many, few, many/few, len(visits[1][page].source)/1000))
		}
	}
}

func TestGridTime(t *testing.T) {
	testsize.Bench(t)
	const rounds, page = 21, "services/show?service=web/orders"
	t.Attr("target", "at most 2")
	t.Attr("method", "two single-node clusters with 1,000 and 100,000 secrets; the median of 21 alternating GETs over TLS on loopback "+
		"of the grid with 200 variables in each of three environments, as the team's admin, each after a write to a secret")
	worlds, times := []*world{withSecrets(t, 1000), withSecrets(t, 100_000)}, [2][]time.Duration{}
	var grids []*document
	for _, w := range worlds {
		w.write("sys/teams/web", fields{"admins": "reader"})
		w.write("sys/services/web/orders", fields{})
		for _, environment := range []string{"dev", "staging", "prod"} {
			var set []fields
			for i := range 200 {
				set = append(set, fields{"name": fmt.Sprint("KEY_", i), "value": rand.Text()})
			}
			w.write("sys/variables/web/orders/"+environment, fields{"set": set})
		}
		grids = append(grids, w.signIn("reader").get(page).shows("200 variables"))
	}
	for round := range 2 * rounds {
		i := round % 2
		worlds[i].write("secret/data/team07/changing", fields{"data": fields{"round": round}})
		times[i] = append(times[i], grids[i].get(grids[i].Request.URL.String()).hasStatus(http.StatusOK).took)
		slices.Sort(times[i])
	}
	few, many := times[0][rounds/2], times[1][rounds/2]
	t.Attr("figure", fmt.Sprintf("%.2f times (%v against %v)", many.Seconds()/few.Seconds(), many.Round(time.Millisecond), few.Round(time.Millisecond)))
}

// inTurns reports how much longer a page takes in the second of two worlds.
func inTurns(t *testing.T, what string, pages [2]*document) {
	const rounds = 41
	var times [2][]time.Duration
	for round := range 2 * rounds {
		d := pages[round%2]
		times[round%2] = append(times[round%2], d.get(d.Request.URL.String()).hasStatus(http.StatusOK).took)
		slices.Sort(times[round%2])
	}
	few, many := times[0][rounds/2], times[1][rounds/2]
	t.Attr("figure", fmt.Sprintf("%s: %.2f times (%v against %v)", what, many.Seconds()/few.Seconds(), many.Round(100*time.Microsecond), few.Round(100*time.Microsecond)))
}

func TestPageTimesWithManyTeams(t *testing.T) {
	testsize.Bench(t)
	t.Attr("target", "at most 2")
	t.Attr("method", "two single-node clusters with 10 and 100 teams, each with two services and the same two admins, one of whom has another policy; "+
		"the median of 41 alternating GETs over TLS on loopback")
	var grids, mixedGrids, approvals [2]*document
	for i, teams := range []int{10, 100} {
		w := newWorld(t, 1)
		w.addPerson("ada", "")
		w.addPerson("max", allow("unused", "read"))
		for n := range teams {
			w.write(fmt.Sprint("sys/teams/team", n), fields{"admins": "ada,max"})
			for _, name := range []string{"shop", "blog"} {
				w.write(fmt.Sprintf("sys/services/team%d/%s", n, name), fields{})
				w.write(fmt.Sprintf("sys/variables/team%d/%s/dev", n, name), fields{"set": []fields{{"name": "KEY", "value": rand.Text()}}})
			}
		}
		const grid = "services/show?service=team0/shop"
		grids[i], mixedGrids[i], approvals[i] = w.signIn("ada").get(grid).shows("KEY"), w.signIn("max").get(grid).shows("KEY"), w.asRoot().get("approvals").hides("notice bad")
	}
	inTurns(t, "a service, with only team roles", grids)
	inTurns(t, "a service, with another policy too", mixedGrids)
	inTurns(t, "an operator's Approvals", approvals)
}

func withSecrets(t *testing.T, n int) *world {
	w := newWorld(t, 1).withExampleCompany()
	batch := new(conclavev1.BatchWriteRequest)
	for i := range n {
		team, environment := fmt.Sprintf("team%02d", i%100), []string{"dev", "prod"}[i/100%2]
		batch.Writes = append(batch.Writes, &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Put{Put: &conclavev1.PutRequest{
			Path:     fmt.Sprintf("%s/app%d/%s/key%d", team, i/1000, environment, i/200%5),
			Value:    &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: fmt.Appendf(nil, `{"api_key": %q}`, rand.Text())}},
			Metadata: &conclavev1.Metadata{Owner: &team, Environment: &environment, Class: conclavev1.Class_CLASS_API_KEY.Enum()},
		}}})
		if len(batch.Writes) == 250 || i == n-1 {
			_, err := conclavev1.NewKVClient(w.operator.Conn()).BatchWrite(t.Context(), batch)
			w.check(err)
			batch.Reset()
		}
	}
	w.addPerson("admin", allow("*", everything))
	w.addPerson("reader", allow("secret/data/team07/*", "read", "secret/metadata/team07/*", "read list"))
	return w
}
