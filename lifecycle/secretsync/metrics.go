package secretsync

import (
	"github.com/prometheus/client_golang/prometheus"
)

var (
	writesMetric   = prometheus.NewDesc("conclave_sync_writes_total", "copies that this node created, updated or deleted in other stores", nil, nil)
	failuresMetric = prometheus.NewDesc("conclave_sync_failures_total", "failed attempts of this node to read or change a copy", nil, nil)
	behindMetric   = prometheus.NewDesc("conclave_sync_secrets_behind", "secrets with a copy that is failed, blocked, drifted or in conflict; 0 except on the leader", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, out) }

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	out <- prometheus.MustNewConstMetric(writesMetric, prometheus.CounterValue, float64(s.writes.Load()))
	out <- prometheus.MustNewConstMetric(failuresMetric, prometheus.CounterValue, float64(s.failures.Load()))
	out <- prometheus.MustNewConstMetric(behindMetric, prometheus.GaugeValue, float64(s.behind.Load()))
}
