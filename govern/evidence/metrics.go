package evidence

import (
	"github.com/prometheus/client_golang/prometheus"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
)

var (
	itemsMetric = prometheus.NewDesc("conclave_evidence_items",
		"Number of evidence items with a result in the latest daily evaluation of a framework.", []string{"framework", "result"}, nil)
	evaluatedMetric = prometheus.NewDesc("conclave_evidence_evaluated_timestamp_seconds", "Time of the latest daily evaluation of the evidence items.", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) {
	out <- itemsMetric
	out <- evaluatedMetric
}

// Collect implements prometheus.Collector. A sealed node reports nothing.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	var latest *peerv1.EvidenceDayRecord
	err := domain.Read(s.Host, func(root *state.View) (err error) {
		date := ""
		for path := range root.Scan(daysPrefix, "") {
			date = path[len(daysPrefix):]
		}
		latest, err = loadDay(root.Begin(false), date)
		return err
	})
	if err != nil || latest.Time == 0 {
		return
	}
	out <- prometheus.MustNewConstMetric(evaluatedMetric, prometheus.GaugeValue, float64(latest.Time))
	for name, results := range latest.Frameworks {
		counts := map[string]float64{}
		for _, it := range results.Items {
			counts[it.Result]++
		}
		for _, result := range evidencepack.Results {
			out <- prometheus.MustNewConstMetric(itemsMetric, prometheus.GaugeValue, counts[result], name, result)
		}
	}
}
