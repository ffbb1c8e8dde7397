package findings

import "github.com/prometheus/client_golang/prometheus"

// The metric does not tell live findings from unmanaged ones, because anybody on a node can read
// it.
var findingsMetric = prometheus.NewDesc("conclave_findings", "reported findings by class and state (open, accepted or gone); reported by the leader, 0 on other nodes", []string{"class", "state"}, nil)

// A count of leaks would tell a reporter how many guesses are former values. One wrong guess sets
// the bit of a source, and a statement clears it whether or not the value is live.
var leakingMetric = prometheus.NewDesc("conclave_sources_with_open_leaks", "sources with a leaked value that is not replaced, stated to be dead or accepted; reported by the leader, 0 on other nodes", nil, nil)

type count struct{ class, state string }

func (s *Store) publishCounts(watches []*watch) {
	counts, leaking := map[count]int{}, 0
	for _, w := range watches {
		leaking += len(w.leaking)
		for labels, n := range w.counts {
			counts[labels] += n
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts, s.leaking = counts, leaking
}

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) {
	out <- findingsMetric
	out <- leakingMetric
}

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out <- prometheus.MustNewConstMetric(leakingMetric, prometheus.GaugeValue, float64(s.leaking))
	for _, class := range classes {
		for _, state := range []string{stateOpen, stateAccepted, stateGone} {
			out <- prometheus.MustNewConstMetric(findingsMetric, prometheus.GaugeValue, float64(s.counts[count{class, state}]), class, state)
		}
	}
}
