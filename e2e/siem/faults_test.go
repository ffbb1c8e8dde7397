//go:build accept && linux

package siem

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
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

type receiver interface {
	Hang()
	Kill()
	Resume()
	Events() []string
}

type destination struct {
	receiver
	settings      *conclavev1.AuditSink
	ordered, once bool
}

func standIn(t *testing.T, kind string) destination {
	r := sinktest.Start(t, kind)
	return destination{r, r.Settings, true, kind == "opensearch"}
}

func TestDeliveryWhileNodesAndReceiversFail(t *testing.T) {
	t.Parallel()
	to := map[string]destination{}
	for _, kind := range []string{"opensearch", "otlp", "splunk", "syslog"} {
		to[kind] = standIn(t, kind)
	}
	deliverThroughFaults(t, testsize.Rounds(20_000, 600), testsize.Rounds(4, 1), to)
}

func TestDeliveryToOpenSearchAndRsyslog(t *testing.T) {
	testsize.FullOnly(t, "it runs OpenSearch and rsyslog")
	search := startOpenSearch(t)
	c := deliverThroughFaults(t, 200_000, 2, map[string]destination{
		"opensearch": search.destination(), "rsyslog": startRsyslog(t), "otlp": standIn(t, "otlp"), "splunk": standIn(t, "splunk"),
	})
	// The command fails if the index template makes OpenSearch reject an event.
	for _, format := range []string{"ecs", "ocsf"} {
		for _, n := range c.Nodes {
			c.Run("", "audit", "ship", filepath.Join(n.Dir, "audit"), "opensearch", search.url, "--format", format, "--index", "conclave-audit-"+format, "--last", "300", "--retry-for", "5m")
		}
	}
	var found struct{ Count int }
	search.must("POST", "/_refresh", "", nil)
	if search.must("GET", "/conclave-audit-ecs/_count", `{"query": {"term": {"source.ip": "127.0.0.0/8"}}}`, &found); found.Count == 0 {
		t.Error("source.ip is not searchable as an address")
	}
}

func deliverThroughFaults(t *testing.T, requests, rounds int, to map[string]destination) *harness.Cluster {
	c := harness.Start(t, harness.Options{})
	operator := c.Client()
	for name, d := range to {
		d.settings.Backfill = true
		addSink(t, operator, name, d.settings)
	}
	var mounts []*client.KV
	for _, n := range c.Nodes {
		mounts = append(mounts, c.Client(n).KV("secret"))
	}
	traffic := load.Start(6, func(ctx context.Context, worker, i int) error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		kv, path := mounts[worker%len(mounts)], fmt.Sprint("load/", worker)
		_, err := kv.Get(ctx, path)
		if i%20 == 0 || err != nil {
			_, err = kv.Put(ctx, path, client.Bytes([]byte("value")))
		}
		return err
	})
	defer traffic.Stop()
	proceed := func() {
		goal := traffic.Done() + requests/(3*rounds) + 1
		testwait.Within(t, patience, func() error {
			if done := traffic.Done(); done < goal {
				return fmt.Errorf("%d of %d requests are done", done, goal)
			}
			return nil
		})
	}
	each := func(do func(receiver)) {
		for _, d := range to {
			do(d)
		}
	}
	for round := range rounds {
		proceed()
		each(receiver.Hang)
		proceed()
		victim := c.Others(c.Leader())[0]
		if round%2 == 1 {
			victim.Pause()
			c.Leader().Kill()
			victim.Resume()
		} else {
			victim.Kill()
		}
		each(receiver.Kill)
		for _, n := range c.Nodes {
			if !n.Running() {
				n.Start()
			}
		}
		c.AwaitReady()
		each(receiver.Resume)
		proceed()
	}
	traffic.Stop()
	logs, records := map[string][]string{}, 0
	for _, n := range c.Nodes {
		logs[n.ID] = logOf(t, n.Dir)
		records += len(logs[n.ID])
	}
	for _, name := range slices.Sorted(maps.Keys(to)) {
		testwait.Within(t, patience, func() error {
			if err := compare(logs, to[name].Events(), to[name].ordered, to[name].once); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return nil
		})
	}
	harness.Report(t, "every record at every receiver", "%d requests, %d records, %d rounds of faults", traffic.Done(), records, rounds)
	return c
}
