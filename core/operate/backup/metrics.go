package backup

import "github.com/prometheus/client_golang/prometheus"

var (
	ageMetric  = prometheus.NewDesc("conclave_backup_age_seconds", "age of the newest scheduled snapshot, or of the schedule if it has no snapshot yet", nil, nil)
	sizeMetric = prometheus.NewDesc("conclave_backup_bytes", "size of the newest scheduled snapshot", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) { out <- ageMetric; out <- sizeMetric }

// Collect implements prometheus.Collector. Without a schedule there is nothing to measure.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	r, err := s.look()
	if err != nil || r == nil || r.Schedule == nil {
		return
	}
	out <- prometheus.MustNewConstMetric(ageMetric, prometheus.GaugeValue, s.host.Node().Now().Sub(lastGood(r)).Seconds())
	if a := newest(r); a != nil {
		out <- prometheus.MustNewConstMetric(sizeMetric, prometheus.GaugeValue, float64(a.Size))
	}
}
