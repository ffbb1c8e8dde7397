package intent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/conclave-secrets/conclave/internal/queue"
)

// outcomes are the labels of the attempts that are counted.
var outcomes = map[queue.Outcome]string{queue.Done: "done", queue.Rejected: "rejected", queue.Unknown: "unknown"}

// unconfirmed is the label of an attempt after which a revocation waits for its target.
const unconfirmed = "unconfirmed"

type metrics struct {
	changes  *prometheus.GaugeVec
	attempts *prometheus.CounterVec
}

func newMetrics() metrics {
	m := metrics{
		changes: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "conclave_queued_changes", Help: "changes to external systems that are not made yet, by state; only the leader counts them",
		}, []string{"state"}),
		attempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "conclave_change_attempts_total", Help: "attempts to change an external system, by outcome",
		}, []string{"outcome"}),
	}
	m.changes.WithLabelValues("waiting")
	m.changes.WithLabelValues("failing")
	m.attempts.WithLabelValues(unconfirmed)
	for _, outcome := range outcomes {
		m.attempts.WithLabelValues(outcome)
	}
	return m
}

// Describe implements prometheus.Collector.
func (m metrics) Describe(out chan<- *prometheus.Desc) {
	m.changes.Describe(out)
	m.attempts.Describe(out)
}

// Collect implements prometheus.Collector.
func (m metrics) Collect(out chan<- prometheus.Metric) {
	m.changes.Collect(out)
	m.attempts.Collect(out)
}
