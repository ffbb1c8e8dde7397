package breakglass

import (
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/events"
	"github.com/conclave-secrets/conclave/internal/order"
)

const eventPrefix = "breakglass."

// eventName is the name of a timeline event after eventPrefix, and in the metric.
func eventName(x *conclavev1.OrderEvent) string { return strings.ReplaceAll(x.Event, "-", "_") }

// newCounter has every series from the start, so that an alert sees the first increase.
func newCounter() *prometheus.CounterVec {
	counter := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "conclave_breakglass_events_total", Help: "events in the timelines of break-glass orders; counted by the leader",
	}, []string{"event", "drill"})
	for _, t := range events.All {
		if name, ok := strings.CutPrefix(t.Name, eventPrefix); ok {
			counter.WithLabelValues(name, "false")
			counter.WithLabelValues(name, "true")
		}
	}
	return counter
}

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) { s.counter.Describe(out) }

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) { s.counter.Collect(out) }

// raise buffers a timeline event for the webhooks of the root namespace.
func (s *Store) raise(e *entry, x *conclavev1.OrderEvent) error {
	return s.Host.Raise(e.tx, x.Time.AsTime(), eventPrefix+eventName(x), map[string]any{
		"incident": e.said.Incident, "order": e.said.Id, "summary": order.Summary(e.said), "detail": x.Detail, "drill": strconv.FormatBool(e.said.Drill),
	})
}
