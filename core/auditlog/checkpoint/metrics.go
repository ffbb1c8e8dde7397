package checkpoint

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var ageMetric = prometheus.NewDesc("conclave_audit_checkpoint_age_seconds", "age of the newest signed audit checkpoint; absent before the first", nil, nil)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) { out <- ageMetric }

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	if c, _ := newest(s.Host.State()); c != nil {
		out <- prometheus.MustNewConstMetric(ageMetric, prometheus.GaugeValue, time.Since(c.Time).Seconds())
	}
}
