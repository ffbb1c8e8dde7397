//go:build accept && linux

package speed

import (
	"crypto/rand"
	"fmt"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestCostOfVariableHistory(t *testing.T) {
	testsize.Bench(t)
	const (
		variables, rounds = 200, 21
		method            = `One node has three services with 200 variables of 26 bytes: after 10 edits, after 1,500 edits of one variable,
			and after 1,500 edits of all variables in turn. They take turns in 21 rounds. The cost is the median CPU time of the CLI and the node together.`
	)
	c := harness.Start(t, harness.Options{Nodes: 1})
	api := c.GRPC()
	environments := []struct {
		name          string
		edits, spread int
	}{{"web/young", 10, 1}, {"web/deployed", 1500, 1}, {"web/edited", 1500, variables}}
	for _, e := range environments {
		api.Must(t, "write", "sys/services/"+e.name, map[string]any{})
		set := func(first, count int) {
			var all []map[string]string
			for i := range count {
				all = append(all, map[string]string{"name": fmt.Sprint("SERVICE_KEY_", first+i), "value": rand.Text()})
			}
			api.Must(t, "write", "sys/variables/"+e.name+"/dev", map[string]any{"set": all})
		}
		set(0, variables)
		for i := range e.edits {
			set(i%e.spread, 1)
		}
	}
	cost := func(args ...string) time.Duration {
		x := exec.Command(harness.Binary(t, harness.Build{}), args...)
		x.Env = c.Environment()
		before, _ := scheduled(t, c)
		if out, err := x.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		after, _ := scheduled(t, c)
		return after - before + x.ProcessState.UserTime() + x.ProcessState.SystemTime()
	}
	var sets, runs [3][]time.Duration
	for range rounds {
		for i, e := range environments {
			sets[i] = append(sets[i], cost("env", "set", "--env=dev", "--app", e.name, "SERVICE_KEY_0="+rand.Text()))
			runs[i] = append(runs[i], cost("run", "--env=dev", "--app", e.name, "--", "true"))
		}
	}
	compare := func(costs [3][]time.Duration) string {
		median := func(i int) float64 { return slices.Sorted(slices.Values(costs[i]))[rounds/2].Seconds() }
		return fmt.Sprintf("%.1f ms after 10 edits, %.2f times that after 1,500 of one variable, and %.2f times after 1,500 of all", 1000*median(0), median(1)/median(0), median(2)/median(0))
	}
	harness.Figure(t, method, "at most 2 times", "env set: %s; run: %s", compare(sets), compare(runs))
}
