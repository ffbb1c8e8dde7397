//go:build accept && linux

package identity

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestNobodyOutlivesTheLatestMoment renews each token at all nodes from just before its latest
// moment on, while their clocks differ by almost as much as a cluster puts up with.
func TestNobodyOutlivesTheLatestMoment(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Build: harness.Build{Instrumented: true}})
	c.Nodes[0].SetClock(-400 * time.Millisecond)
	c.Nodes[2].SetClock(400 * time.Millisecond)
	nodes := edges(t, c)
	var group sync.WaitGroup
	var renewed atomic.Int64
	atOnce, n := testsize.Rounds(200, 50), testsize.Rounds(10_000, 50)
	for range atOnce {
		group.Go(func() {
			for i := range n / atOnce {
				renewed.Add(outlive(t, nodes, c.RootToken, i))
			}
		})
	}
	group.Wait()
	if renewed.Load() == 0 {
		t.Error("no token was renewed in time, so nothing is proved")
	}
	harness.Report(t, "none lives on", "%d tokens renewed around their latest moment, %d times before it", n, renewed.Load())
}

// outlive makes a token for some seconds and renews it until nobody takes it. It returns how often
// that went well.
func outlive(t *testing.T, nodes []*edge, root string, i int) (renewed int64) {
	made := nodes[i%3].must(t, root, "write", "auth/token/create", fields{"policies": "default", "explicit_max_ttl": fmt.Sprintf("%ds", testsize.Rounds(3, 20))})
	token, _ := made["client_token"].(string)
	about := nodes[i%3].must(t, root, "write", "auth/token/lookup", fields{"token": token})
	text, _ := about["expire_time"].(string)
	end, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Errorf("a token that ends at %q", text)
		return 0
	}
	renew := func() bool {
		i++
		began := time.Now()
		_, err := nodes[i%3].call(t, token, "write", "auth/token/renew-self", fields{"increment": "1h"})
		if late := began.Sub(end); err == nil && late > time.Second { // as far as clocks may differ
			t.Errorf("a token was renewed %v after its latest moment", late)
			return false
		}
		return err == nil
	}
	if renew() {
		renewed++
	}
	<-time.After(time.Until(end) - 10*time.Millisecond)
	for renew() {
		renewed++
	}
	if together(nodes, func(e *edge) bool { return e.alive(t, token) }) > 0 {
		t.Error("a token that cannot be renewed any more works on")
	}
	return renewed
}
