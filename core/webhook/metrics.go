package webhook

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/conclave-secrets/conclave/core/state"
)

var (
	pendingMetric   = prometheus.NewDesc("conclave_webhook_events_pending", "events that wait for delivery to a webhook, in all unsealed namespaces", nil, nil)
	deliveredMetric = prometheus.NewDesc("conclave_webhook_events_delivered_total", "events that webhooks accepted from this node", nil, nil)
	lostMetric      = prometheus.NewDesc("conclave_webhook_events_lost_total", "events that this node dropped because a webhook did not accept them", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) {
	out <- pendingMetric
	out <- deliveredMetric
	out <- lostMetric
}

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	pending := 0
	if root, unsealed := state.From(s.host.State()); unsealed {
		for in := range root.Namespaces() {
			pending += in.Count(eventsPrefix)
		}
	}
	out <- prometheus.MustNewConstMetric(pendingMetric, prometheus.GaugeValue, float64(pending))
	out <- prometheus.MustNewConstMetric(deliveredMetric, prometheus.CounterValue, float64(s.delivered.Load()))
	out <- prometheus.MustNewConstMetric(lostMetric, prometheus.CounterValue, float64(s.lost.Load()))
}
