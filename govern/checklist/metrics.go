package checklist

import (
	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

var (
	doneMetric = prometheus.NewDesc("conclave_checklist_done",
		"1 if a step of the security checklist is done; reported by the leader, 0 on other nodes", []string{"step"}, nil)
	passingMetric = prometheus.NewDesc("conclave_checklist_passing",
		"objects that pass a step of the security checklist; reported by the leader, 0 on other nodes", []string{"step"}, nil)
	checkedMetric = prometheus.NewDesc("conclave_checklist_checked",
		"objects that a step of the security checklist has checked; reported by the leader, 0 on other nodes", []string{"step"}, nil)
)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, out) }

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	r := s.last.Load()
	for i, d := range definitions {
		state, done := new(conclavev1.ChecklistStep), 0.0
		if r != nil {
			state = r.Steps[i]
		}
		if state.Done {
			done = 1
		}
		out <- prometheus.MustNewConstMetric(doneMetric, prometheus.GaugeValue, done, d.name)
		out <- prometheus.MustNewConstMetric(passingMetric, prometheus.GaugeValue, float64(state.Count), d.name)
		out <- prometheus.MustNewConstMetric(checkedMetric, prometheus.GaugeValue, float64(state.Total), d.name)
	}
}
