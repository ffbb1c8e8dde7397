package lifecycle_test

import (
	"context"
	"crypto/rand"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/turn"
)

func (f *fleet) streamEvaluations() float64 {
	registry := prometheus.NewRegistry()
	registry.MustRegister(f.Core)
	families, err := registry.Gather()
	for _, family := range families {
		if family.GetName() == "conclave_stream_evaluations_total" {
			return family.Metric[0].Counter.GetValue()
		}
	}
	f.Fatalf("the metric is missing: %v", err)
	return 0
}

// Each report changes the instance record, which made its subscription authorize all secrets again.
func TestOnlyAChangedNoticeCostsAnAuthorization(t *testing.T) {
	withPrograms(t, []string{"web"}, func(f *fleet) {
		p, request := f.programs[0], f.server.Request(engine.Read, "", nil)
		request.Instance = p.id
		var last *conclavev1.RolloutNotice
		ctx, cancel := context.WithCancel(f.Context())
		closed := make(chan error)
		go func() {
			in := &conclavev1.SubscribeRequest{Secrets: []*conclavev1.SubscribedSecret{{Path: shopConfig, ApiPath: true}}}
			closed <- f.Core.Subscribe(ctx, request, in, func(u core.Updates) error { last = u.Rollout; return nil })
		}()
		defer func() { cancel(); <-closed }()
		f.settle()

		before := f.streamEvaluations()
		for range 3 {
			p.report.Replicas++
			p.send()
			f.settle()
		}
		if n := f.streamEvaluations() - before; n != 0 {
			f.Errorf("three reports caused %v evaluations", n)
		}

		f.change("API_TOKEN", rand.Text())
		if last.GetGranted() != p.report.Attempt || last.GetBegun() {
			f.Fatalf("the program did not get its turn: %v", last)
		}
		before = f.streamEvaluations()
		p.accept()
		if f.settle(); !last.GetBegun() || f.streamEvaluations() == before {
			f.Fatalf("the start of the turn must be authorized and sent: %v", last)
		}
		round := last.Round
		p.finish(turn.Passed)
		if f.settle(); last.Granted != 0 || last.Round == round {
			f.Errorf("the end of the rollout was not sent: %v", last)
		}
	})
}
