package findings

import "github.com/prometheus/client_golang/prometheus"

// The metric does not tell live findings from unmanaged ones, because anybody on a node can read
// it.
var findingsMetric = prometheus.NewDesc("conclave_findings", "reported findings by class and state (open, accepted or gone); reported by the leader, 0 on other nodes", []string{"class", "state"}, nil)

type count struct{ class, state string }

func (s *Store) publishCounts(watches []*watch) {
	counts := map[count]int{}
	for _, w := range watches {
		for labels, n := range w.counts {
			counts[labels] += n
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts = counts
}

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) { out <- findingsMetric }

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, class := range classes {
		for _, state := range []string{stateOpen, stateAccepted, stateGone} {
			out <- prometheus.MustNewConstMetric(findingsMetric, prometheus.GaugeValue, float64(s.counts[count{class, state}]), class, state)
		}
	}
}
