package servers

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

var (
	holdingMetric = prometheus.NewDesc("conclave_adopted_servers_holding", "adopted servers whose failed restart makes the other servers wait", nil, nil)
	cachesMetric  = prometheus.NewDesc("conclave_caches", "encrypted caches on servers and laptops that have not expired", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) {
	out <- holdingMetric
	out <- cachesMetric
}

// Collect implements prometheus.Collector. A sealed node reports nothing.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	var held, caches int
	err := domain.Read(s.Host, func(root *state.View) error {
		for v := range root.Namespaces() {
			r := &request{Store: s, call: &engine.Call{Now: s.Host.Node().Now()}, tx: v.Begin(false)}
			all, err := r.describe(serversPrefix)
			if err != nil {
				return err
			}
			held += len(slices.DeleteFunc(all, func(x *conclavev1.AppServer) bool { return !x.Holding }))
			caches += v.Count(cachesPrefix)
		}
		return nil
	})
	if err == nil {
		out <- prometheus.MustNewConstMetric(holdingMetric, prometheus.GaugeValue, float64(held))
		out <- prometheus.MustNewConstMetric(cachesMetric, prometheus.GaugeValue, float64(caches))
	}
}
