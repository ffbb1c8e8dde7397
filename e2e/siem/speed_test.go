//go:build accept && linux

package siem

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/sink/sinktest"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// reading returns a node with a sink, or without one for nil, and reads of one of its secrets.
func reading(t *testing.T, settings *conclavev1.AuditSink) (*harness.Cluster, load.Way) {
	c := harness.Start(t, harness.Options{Nodes: 1})
	kv := c.Client().KV("secret")
	must(kv.Put(t.Context(), "a", client.Bytes(make([]byte, 256))))(t)
	if settings != nil {
		addSink(t, c.Client(), "siem", settings)
	}
	return c, load.Way{PIDs: []int{c.Nodes[0].PID()}, Workers: 16, Call: func(ctx context.Context, _ int) error {
		_, err := kv.Get(ctx, "a")
		return err
	}}
}

func metric(t *testing.T, n *harness.Node, name string) float64 {
	_, page, err := n.Get("/metrics")
	found := regexp.MustCompile(`(?m)^` + name + `(?:\{.*\})? (\S+)$`).FindStringSubmatch(must(page, err)(t))
	if found == nil {
		t.Fatalf("there is no metric %s", name)
	}
	return must(strconv.ParseFloat(found[1], 64))(t)
}

func TestHungSinkStopsNothing(t *testing.T) {
	testsize.Alone(t)
	r := sinktest.Start(t, "http")
	r.Hang()
	c, reads := reading(t, r.Settings)
	n, requests := c.Nodes[0], testsize.Rounds(200_000, 2000)
	traffic := load.Start(4, func(ctx context.Context, worker, _ int) error { return reads.Call(ctx, worker) })
	defer traffic.Stop()
	testwait.Within(t, patience, func() error {
		if lag := lagOf(t, n); traffic.Done() < requests || lag < float64(2*requests) {
			return fmt.Errorf("%d requests are done, and the lag is %v records", traffic.Done(), lag)
		}
		return nil
	})
	traffic.Stop()
	// At full size the backlog has 150 MB.
	if heap := metric(t, n, "go_memstats_heap_alloc_bytes"); heap > 128<<20 && !testsize.Short() || len(traffic.Failures()) > 0 {
		t.Errorf("the heap has %v bytes, and these requests failed: %v", heap, traffic.Failures())
	}
	// The alarm takes 15 seconds. The tests of core/auditlog/auditsink check it in virtual time.
	want := regexp.MustCompile(`Audit sink +siem: \d+ records`)
	if !testsize.Short() {
		want = regexp.MustCompile(`(?s)Audit sink +siem: \d+ records waiting.*ALARM +n1 cannot deliver to the audit sink siem`)
	}
	testwait.Eventually(t, func() error {
		if status := c.Run("", "status"); !want.MatchString(status) {
			return fmt.Errorf("the status is\n%s", status)
		}
		return nil
	})
	r.Kill()
	r.Resume()
	logs := map[string][]string{"n1": logOf(t, n.Dir)}
	testwait.Within(t, patience, func() error {
		if events := r.Events(); !strings.Contains(strings.Join(events[max(0, len(events)-1000):], "\n"), logs["n1"][len(logs["n1"])-1]) {
			return fmt.Errorf("the receiver has %d events", len(events))
		}
		return nil
	})
}

// lagOf is 0 until the node has started the sink.
func lagOf(t *testing.T, n *harness.Node) float64 {
	if _, page, _ := n.Get("/metrics"); !strings.Contains(page, "conclave_audit_sink_lag_records{") {
		return 0
	}
	return metric(t, n, "conclave_audit_sink_lag_records")
}

func TestCostOfSinks(t *testing.T) {
	testsize.Bench(t)
	hung, arrivals := sinktest.Start(t, "http"), make(chan time.Time, 1)
	hung.Hang()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.ContentLength > 1<<16 {
			_, _ = io.Copy(io.Discard, r.Body)
		} else if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "secret/data/probe") {
			select {
			case arrivals <- time.Now():
			default:
			}
		}
	}))
	t.Cleanup(server.Close)
	_, without := reading(t, nil)
	_, stuck := reading(t, hung.Settings)
	c, shipping := reading(t, &conclavev1.AuditSink{Type: "http", Address: server.URL, Format: "ecs", AllowLoopback: true})

	var delays []time.Duration
	for kv := c.Client().KV("secret"); len(delays) < 50; {
		began := time.Now()
		_, _ = kv.Get(t.Context(), "probe") // It does not exist.
		delays = append(delays, (<-arrivals).Sub(began))
	}
	m := load.InTurns(t, 10, 2*time.Second, without, stuck, shipping)
	harness.Figure(t, "One node each; 16 clients read over gRPC in 10 alternating turns of 2 s. The working sink posts ECS to a receiver that discards. "+
		"The delay is from the start of 50 consecutive reads to the arrival of their events.",
		"p50 with a hung sink at most 1.1 times that without; at most 15% more CPU per read; a delay of at most 1 s",
		"p50 %.2f times (%v and %v); %.0f%% more CPU (%.0f and %.0f us); longest delay %v",
		float64(m[1].P50)/float64(m[0].P50), m[1].P50, m[0].P50, 100*(m[2].CPU/m[0].CPU-1), m[2].CPU, m[0].CPU, load.Quantile(delays, 1))
}
