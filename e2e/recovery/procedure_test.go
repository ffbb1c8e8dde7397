//go:build accept && linux

package recovery

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// procedure says how to test a section of a page.
type procedure struct {
	options harness.Options
	// prepare, if set, changes the nodes before they become a cluster.
	prepare func(t *testing.T, c *harness.Cluster)
	// beforeJoin, if set, runs while the first node is the only member.
	beforeJoin func(c *harness.Cluster)
	// fail causes the situation that the section is about.
	fail func(t *testing.T, w *world)
	// finish, if set, does what the section asks for in prose.
	finish func(t *testing.T, w *world)
	// restartBefore is a part of the command before which the short size restarts the nodes.
	restartBefore string
	// resume returns the steps that follow a restart before steps[next]. Nil means steps[next:].
	resume func(steps []step, next int) []step
}

// noRestart is the restart point of a run in which the nodes stay up.
const noRestart = -1

// clusters limits how many procedures run at once. They mostly wait for elections and timeouts, so
// more of them fit than go test would run in parallel.
var clusters = make(chan struct{}, 5)

// followPage runs every procedure of a page. The full size runs each of them once without a
// restart, and once for a restart before each of its commands.
func followPage(t *testing.T, page string, sections []section, procedures map[string][]procedure) {
	unseal := guideSteps(t, "", unsealCluster)
	if len(sections) != len(procedures) {
		t.Errorf("%s has %d sections with commands, and the test knows %d", page, len(sections), len(procedures))
	}
	var all sync.WaitGroup
	var runs atomic.Int32
	for _, s := range sections {
		if len(procedures[s.title]) == 0 {
			t.Errorf("the test does not know the section %q of %s", s.title, page)
		}
		for _, p := range procedures[s.title] {
			for _, point := range p.restartPoints(t, s) {
				name := fmt.Sprintf("%s/restart before %d", s.title, point+1)
				if point == noRestart {
					name = s.title + "/no restart"
				}
				all.Go(func() {
					clusters <- struct{}{}
					defer func() { <-clusters }()
					t.Run(name, func(t *testing.T) {
						runs.Add(1)
						p.follow(t, s.steps, point, unseal)
					})
				})
			}
		}
	}
	all.Wait()
	harness.Report(t, "an application logs in and reads its secret after each", "%d procedures of %s in %d runs", len(sections), page, runs.Load())
}

func (p procedure) restartPoints(t *testing.T, s section) []int {
	fixed := slices.IndexFunc(s.steps, func(s step) bool { return strings.Contains(s.script, p.restartBefore) })
	if fixed < 0 {
		t.Errorf("the section %q has no command %q", s.title, p.restartBefore)
	}
	if testsize.Short() {
		return []int{fixed}
	}
	points := []int{noRestart}
	for i := range s.steps {
		points = append(points, i)
	}
	return points
}

func (p procedure) follow(t *testing.T, steps []step, point int, unseal []step) {
	w := begin(t, p)
	w.onboard()
	p.fail(t, w)
	if point != noRestart {
		w.follow(steps[:point], false)
		t.Logf("%d nodes were killed and restarted", w.restart())
		if p.resume != nil {
			steps = p.resume(steps, point)
		} else {
			steps = steps[point:]
		}
		if !slices.ContainsFunc(steps, takesShares) {
			w.follow(unseal, true)
		}
	}
	w.follow(steps, point != noRestart)
	if p.finish != nil {
		p.finish(t, w)
	}
	w.serves()
}

// takesShares reports whether a step unseals the cluster itself.
func takesShares(s step) bool {
	return slices.ContainsFunc([]string{"unseal", "recover", "init --from-snapshot"}, func(command string) bool {
		return strings.Contains(s.script, "| conclave operator "+command)
	})
}

// follow runs steps. Each must succeed at its first attempt, with two exceptions: an output may
// take a moment to appear, and the first step after a restart may be repeated.
func (w *world) follow(steps []step, restarted bool) {
	t := w.terminal.t
	t.Helper()
	for i, s := range steps {
		if s.shows != nil || restarted && i == 0 {
			eventually(t, func() error { return w.do(s) })
		} else if err := w.do(s); err != nil {
			t.Fatal(err)
		}
		w.adoptNodes()
	}
}
