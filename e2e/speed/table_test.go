//go:build accept && linux

package speed

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// size is an amount of data at the usual size.
type size struct {
	usual int
	unit  string
}

// The most growth that a job needs, if it ignores the data or reads all of it.
const flat, linear = 2, 12

// group is a set of rows that share their servers and data.
type group struct {
	name  string
	vault bool
	given []step
	rows  []row
}

// row is an operation, with a step for each interface that has it.
type row struct {
	name string
	// size is zero for an operation that has only one size.
	size size
	// growth is the target for the cost at ten times the size.
	growth float64
	// api is sent over both HTTP and gRPC. Vault gets the request of api or http, or runs vaultCLI.
	api, http, grpc, cli, console, vaultCLI step
	// want must be in each output.
	want string
	// as names the value with the caller's token. The default caller is an operator.
	as string
	// given runs once. A turn has a single call if before or after surrounds it. None of these is
	// measured.
	given, before, after []step
	// rest extends each turn until the server has been idle for this long, for deferred work.
	rest time.Duration
	// notInVault marks a request that Vault lacks. byDesign is the reason why Vault may be cheaper.
	notInVault bool
	byDesign   string
	// single handles the same items with a request for each. The row may cost batchShare of that.
	single *row
}

const batchShare = 0.2

const viaHTTP, viaGRPC, viaCLI, viaConsole = "HTTP", "gRPC", "CLI", "Console"

// plan says at which sizes, in percent of the usual one, and how often the rows run.
type plan struct {
	percents []int
	rounds   int
	vault    bool
}

const (
	// No round of a row starts after rowTime. The first fewRounds, which a median needs, have until
	// slowTime.
	rowTime, slowTime, fewRounds = time.Second, 3 * time.Second, 4
	// A turn repeats a call until it has reached one of these.
	turnTime, callsPerTurn = 15 * time.Millisecond, 20
)

// TestWideTable follows docs/reference/performance.md#all-operations.
func TestWideTable(t *testing.T) {
	testsize.Bench(t)
	results := plan{percents: []int{100, 1000}, rounds: 8, vault: true}.run(t)
	slices.SortStableFunc(results, func(a, b result) int { return cmp.Compare(b.excess(), a.excess()) })
	table := []string{"| Operation | Interface | Usual, ms | Ten times, ms | Growth | Vault's ratio | Target | Met |", "|---|---|--:|--:|--:|--:|---|---|"}
	met := 0
	for _, r := range results {
		table = append(table, r.String())
		if r.excess() <= 1 {
			met++
		}
	}
	harness.Table(t, strings.Join(table, "\n"))
	harness.Figure(t, "CPU time of a single node and the command for one call, at a usual size and ten times that, in turns with Vault; medians of up to seven turns",
		"all rows", "%d of %d rows meet their targets", met, len(results))
}

// A benchmark runs too rarely to notice that a command or route has changed.
func TestRowsOfTheWideTableSucceed(t *testing.T) {
	t.Parallel()
	plan{percents: []int{10}, rounds: 1}.run(t)
}

func (p plan) run(t *testing.T) (results []result) {
	for _, g := range groups() {
		t.Run(g.name, func(t *testing.T) {
			var sites []*site
			for _, percent := range p.percents {
				sites = append(sites, conclaveSite(t, percent))
				if g.vault && p.vault {
					sites = append(sites, vaultSite(t, percent))
				}
			}
			prepare(t, sites, g.given)
			for _, r := range g.rows {
				t.Run(r.name, func(t *testing.T) { results = append(results, p.runRow(t, r, sites)...) })
			}
		})
	}
	return results
}

// prepare runs steps on all sites concurrently, and waits for the work that they cause.
func prepare(t *testing.T, sites []*site, steps []step) {
	if len(steps) == 0 {
		return
	}
	errs := make([]error, len(sites))
	var all sync.WaitGroup
	for i, s := range sites {
		all.Go(func() {
			began := time.Now()
			_, errs[i] = inOrder(steps...)(s)
			t.Logf("%v is prepared after %.1f s", s, time.Since(began).Seconds())
			s.awaitIdle(50 * time.Millisecond)
		})
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func (p plan) runRow(t *testing.T, r row, all []*site) (results []result) {
	request := firstOf(r.api, r.http)
	if r.notInVault {
		request = nil
	}
	var sites []*site
	for _, s := range all {
		needed := s.vault == nil || firstOf(request, r.vaultCLI) != nil
		if needed && (r.size.usual > 0 || s.percent == p.percents[0]) {
			sites = append(sites, s.forRow(t, r.size))
		}
	}
	prepare(t, sites, r.given)
	for _, way := range []struct {
		via          string
		ours, vaults step
	}{{viaHTTP, firstOf(r.api, r.http), request}, {viaGRPC, firstOf(r.api, r.grpc), request}, {viaCLI, r.cli, r.vaultCLI}, {viaConsole, r.console, nil}} {
		if way.ours == nil {
			continue
		}
		out := result{row: r, via: way.via}
		for _, s := range sites {
			if s.vault == nil {
				out.ours = append(out.ours, &series{s.as(r.as, way.via), s, r, way.ours, nil})
			} else if way.vaults != nil {
				out.vaults = append(out.vaults, &series{s.as(r.as, viaHTTP), s, r, way.vaults, nil})
			}
		}
		if r.single != nil {
			out.singles = []*series{{sites[0].as(r.as, viaGRPC), sites[0], *r.single, r.single.grpc, nil}}
		}
		if out.err = p.inTurns(slices.Concat(out.ours, out.vaults, out.singles)); out.err != nil {
			t.Errorf("%s: %v", way.via, out.err)
		}
		t.Log(out)
		results = append(results, out)
	}
	return results
}

func (p plan) inTurns(all []*series) error {
	began, limit := time.Now(), slowTime
	for round := 0; round < p.rounds && time.Since(began) < limit; round++ {
		if round+1 == fewRounds {
			limit = rowTime
		}
		for _, s := range all {
			if err := s.turn(); err != nil {
				return fmt.Errorf("%v: %w", s.site, err)
			}
		}
	}
	return nil
}

// series is the turns of one operation on one server.
type series struct {
	*site
	// operator is the site before it got the row's caller.
	operator *site
	row      row
	do       step
	costs    []time.Duration
}

func (s *series) turn() error {
	s.nextIndex()
	if err := s.unmeasured(s.row.before); err != nil {
		return err
	}
	rest, most := cmp.Or(s.row.rest, 2*time.Millisecond), callsPerTurn
	if len(s.row.before)+len(s.row.after) > 0 {
		most = 1
	}
	s.awaitIdle(rest)
	start, began, calls := s.cpu(), time.Now(), 0
	for ; calls == 0 || calls < most && time.Since(began) < turnTime; calls++ {
		if calls > 0 {
			s.nextIndex()
		}
		if _, err := shows(s.row.want, s.do)(s.site); err != nil {
			return err
		}
	}
	s.awaitIdle(rest)
	s.costs = append(s.costs, (s.cpu()-start)/time.Duration(calls))
	return s.unmeasured(s.row.after)
}

// unmeasured runs steps as the operator, over HTTP.
func (s *series) unmeasured(steps []step) error {
	caller, env := s.api, s.env
	s.api, s.env = s.operator.api, s.operator.env
	defer func() { s.api, s.env = caller, env }()
	_, err := inOrder(steps...)(s.site)
	return err
}

// milliseconds omits the first turn, which fills caches, unless there is no other.
func (s *series) milliseconds() float64 {
	return 1000 * load.Median(s.costs[min(1, len(s.costs)-1):]).Seconds()
}

// result is a line of the table. It has a series for each size, but singles only for the usual one.
type result struct {
	row
	via                   string
	ours, vaults, singles []*series
	err                   error
}

func (r result) grown() float64 {
	return r.ours[len(r.ours)-1].milliseconds() / r.ours[0].milliseconds()
}

// vaultRatios is Vault's cost over Conclave's.
func (r result) vaultRatios() (ratios []float64) {
	for i, v := range r.vaults {
		ratios = append(ratios, v.milliseconds()/r.ours[i].milliseconds())
	}
	return ratios
}

// share compares the cost of an item at the largest size with that of a single request.
func (r result) share() float64 {
	perItem := func(s *series) float64 { return s.milliseconds() / float64(s.size) }
	return perItem(r.ours[len(r.ours)-1]) / perItem(r.singles[0])
}

// excess is the factor by which the row misses its worst target. It is at most 1 if all are met.
func (r result) excess() (worst float64) {
	if r.err != nil {
		return math.Inf(1)
	}
	if r.size.usual > 0 {
		worst = r.grown() / r.growth
	}
	if len(r.vaults) > 0 && r.byDesign == "" {
		worst = max(worst, 1/slices.Min(r.vaultRatios()))
	}
	if r.single != nil {
		worst = max(worst, r.share()/batchShare)
	}
	return worst
}

func (r result) String() string {
	if r.err != nil {
		return fmt.Sprintf("| %s | %s | | | | | Success | **Failed** |", r.name, r.via)
	}
	name, large, growth, met := r.name, "", "", "Yes"
	var ratios, targets []string
	if len(r.ours) > 1 {
		name += fmt.Sprintf(", %d / %d %s", r.ours[0].size, r.ours[1].size, r.size.unit)
		large, growth = rounded(r.ours[1].milliseconds()), rounded(r.grown())
		targets = append(targets, fmt.Sprint("Growth ", r.growth))
	}
	for _, ratio := range r.vaultRatios() {
		ratios = append(ratios, rounded(ratio))
	}
	if r.byDesign != "" {
		targets = append(targets, "Vault may be cheaper: "+r.byDesign)
	} else if len(ratios) > 0 {
		targets = append(targets, "Vault's cost")
	}
	if r.single != nil {
		targets = append(targets, fmt.Sprintf("%g of single requests (is %.2f)", batchShare, r.share()))
	}
	if r.excess() > 1 {
		met = "**No**"
	}
	cells := []string{name, r.via, rounded(r.ours[0].milliseconds()), large, growth, strings.Join(ratios, ", "), strings.Join(targets, "; "), met}
	return "| " + strings.Join(cells, " | ") + " |"
}

// rounded keeps two significant digits, or all before the decimal point.
func rounded(x float64) string {
	if x >= 10 {
		return fmt.Sprintf("%.0f", x)
	}
	return fmt.Sprintf("%#.2g", x)
}
