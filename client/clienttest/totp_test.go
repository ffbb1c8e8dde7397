//go:build linux

package clienttest_test

import (
	"maps"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

// validateAtOnce sends a code 64 times concurrently, and counts the outcomes.
func validateAtOnce(t *testing.T, nodes []*client.Client, key, code string) map[string]int {
	var mu sync.Mutex
	var wg sync.WaitGroup
	outcomes := map[string]int{}
	for i := range 64 {
		wg.Go(func() {
			text, err := nodes[i%len(nodes)].Call(t.Context(), "write", "totp/code/"+key, fields{"code": code})
			outcome := string(text)
			if err != nil {
				outcome = err.Error()
			}
			for _, known := range []string{"true", "false", "already used", "locked"} {
				if strings.Contains(outcome, known) {
					outcome = known
				}
			}
			mu.Lock()
			defer mu.Unlock()
			outcomes[outcome]++
		})
	}
	wg.Wait()
	return outcomes
}

func TestTOTPCodeIsValidOnce(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator := clienttest.Connect(t, cluster.Config)
	var nodes []*client.Client
	for _, address := range cluster.Config.Addresses {
		config := cluster.Config
		config.Addresses = []string{address}
		nodes = append(nodes, clienttest.Connect(t, config))
	}
	call(t, operator, "write", "sys/mounts/totp", fields{"type": "totp"})
	for _, key := range []string{"before", "after", "guessed"} { // with this period, a code outlives the test
		call(t, operator, "write", "totp/keys/"+key, fields{"key": "JBSWY3DPEHPK3PXP", "period": "24h"})
	}
	code := answer[map[string]string](t, operator, "read", "totp/code/before", nil)["code"]
	expect := func(key, code string, want map[string]int) {
		t.Helper()
		if got := validateAtOnce(t, nodes, key, code); !maps.Equal(got, want) {
			t.Errorf("the key %s on %d nodes: got %v, want %v", key, len(nodes), got, want)
		}
	}
	expect("before", code, map[string]int{"true": 1, "already used": 63})
	// On a very slow machine the first lock, of a minute, can expire.
	if got := validateAtOnce(t, nodes, "guessed", "guess"); got["false"] < 5 || got["false"] > 6 || got["false"]+got["locked"] != 64 {
		t.Errorf("64 concurrent guesses: %v", got)
	}

	nodes = failOver(t, cluster, operator, nodes)
	call(t, operator, "read", "totp/keys/before", nil) // waits for the next leader
	expect("before", code, map[string]int{"already used": 64})
	expect("after", code, map[string]int{"true": 1, "already used": 63})
}
