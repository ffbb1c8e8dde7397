//go:build linux

package clienttest_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// near reports whether the number of requests that passed is within a tenth of the quota. That
// holds only on an idle machine, because nodes report late on a busy one. Package quota checks the
// same in virtual time.
func near(passed, may float64) bool { return passed >= .9*may && passed <= 1.1*may }

// TestNodesShareAQuota asks three nodes at once for much more than a quota allows, and counts what
// passes.
func TestNodesShareAQuota(t *testing.T) {
	testsize.FullOnly(t, "it measures a rate in real time")
	cluster := clienttest.Start(t, 3)
	operator := clienttest.Connect(t, cluster.Config)
	if _, err := operator.KV("secret").Put(t.Context(), "app", client.Bytes([]byte("v"))); err != nil {
		t.Fatal(err)
	}
	const rate, lasts = 50, 10 * time.Second
	quota := map[string]any{"path": "secret", "rate": rate, "interval": 1}
	if _, err := operator.Call(t.Context(), "write", "sys/quotas/rate-limit/secret", quota); err != nil {
		t.Fatal(err)
	}
	var passed, refused atomic.Int64
	var group sync.WaitGroup
	began := time.Now()
	for i, address := range cluster.Config.Addresses {
		config := cluster.Config
		config.Addresses, config.FailFast = []string{address}, true
		kv := clienttest.Connect(t, config).KV("secret")
		group.Go(func() {
			pause := time.NewTicker(time.Duration(2+3*i) * time.Millisecond) // not all ask alike
			defer pause.Stop()
			for time.Since(began) < lasts {
				<-pause.C
				switch _, err := kv.Get(t.Context(), "app"); {
				case err == nil:
					passed.Add(1)
				case errors.Is(err, client.ErrExhausted):
					refused.Add(1)
				default:
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	may := rate * (1 + time.Since(began).Seconds())
	t.Logf("%d requests have passed and %d were refused; %.0f may pass", passed.Load(), refused.Load(), may)
	if n := float64(passed.Load()); !near(n, may) {
		t.Errorf("%.0f requests have passed, and %.0f may", n, may)
	}
	// Who has time waits instead of failing.
	for range 2 * rate {
		if _, err := operator.KV("secret").Get(t.Context(), "app"); err != nil {
			t.Fatal(err)
		}
	}
}

// Followers learn through the leader that a budget is spent, and it stays spent under the next
// leader. The budget is so large that no follower can use it up alone while the test waits.
func TestQuotaSurvivesFailover(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator := clienttest.Connect(t, cluster.Config)
	if _, err := operator.KV("secret").Put(t.Context(), "app", client.Bytes([]byte("v"))); err != nil {
		t.Fatal(err)
	}
	const budget = 1000
	quota := map[string]any{"path": "secret", "rate": budget, "interval": "24h", "group_by": "none"}
	if _, err := operator.Call(t.Context(), "write", "sys/quotas/rate-limit/secret", quota); err != nil {
		t.Fatal(err)
	}
	status, err := operator.Sys().Status(t.Context(), new(conclavev1.StatusRequest))
	if err != nil || status.GetLeaderId() == "" {
		t.Fatal(status, err)
	}
	leader := int(status.GetLeaderId()[1] - '1') // n1 to n3
	var nodes []*client.KV
	for _, address := range cluster.Config.Addresses {
		config := cluster.Config
		config.Addresses, config.FailFast = []string{address}, true
		nodes = append(nodes, clienttest.Connect(t, config).KV("secret"))
	}
	passed := 0
	rejects := func(node *client.KV) bool {
		_, err := node.Get(t.Context(), "app")
		if err == nil {
			passed++
		}
		return errors.Is(err, client.ErrExhausted)
	}
	for sent := 0; !rejects(nodes[leader]); sent++ {
		if sent > 2*budget {
			t.Fatalf("the leader has rejected none of %d requests", sent)
		}
	}
	followers := slices.Delete(nodes, leader, leader+1)
	for _, follower := range followers {
		testwait.Eventually(t, func() error {
			if !rejects(follower) {
				return errors.New("a follower still accepts requests")
			}
			return nil
		})
	}

	cluster.StopNode(leader)
	passed = 0
	const requests = 200
	sent := uint64(0)
	testwait.Eventually(t, func() error { // until the new leader has received reports
		for range requests / 10 {
			sent++
			rejects(followers[sent%2])
		}
		var top conclavev1.TopTalkers
		text, err := operator.Call(t.Context(), "read", "sys/quotas/top", nil)
		if err == nil {
			err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, &top)
		}
		if err == nil && !slices.ContainsFunc(top.Talkers, func(x *conclavev1.TopTalkers_Talker) bool { return x.Refused >= requests }) {
			err = fmt.Errorf("the leader knows of too few rejections: %s", text)
		}
		return err
	})
	for i := range requests {
		rejects(followers[i%2])
	}
	if passed > requests/2 {
		t.Errorf("%d requests have passed under the new leader", passed)
	}
}
