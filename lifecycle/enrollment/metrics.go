package enrollment

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

type metrics struct {
	issued, invitations *prometheus.CounterVec
	overdue             prometheus.Gauge
}

func newMetrics() metrics {
	m := metrics{
		issued: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "conclave_enrollment_certificates_total", Help: "number of certificates issued to enrolled servers and invited operators, by operation (enroll or renew)",
		}, []string{"operation"}),
		invitations: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "conclave_invitations_total", Help: "number of invitations, by operation (create or accept)",
		}, []string{"operation"}),
		overdue: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "conclave_enrollment_renewals_overdue", Help: "enrolled servers that have stopped renewing and whose certificate expires soon; reported by the leader, 0 on other nodes",
		}),
	}
	m.issued.WithLabelValues("enroll")
	m.issued.WithLabelValues("renew")
	m.invitations.WithLabelValues("create")
	m.invitations.WithLabelValues("accept")
	return m
}

// noteIssued names a new certificate in the audit record, and counts it once it is committed.
func (m metrics) noteIssued(call *engine.Call, operation string, cert *conclavev1.Certificate) {
	call.Audit("certificate_serial", cert.Serial)
	countAfterCommit(call, m.issued, operation)
}

func countAfterCommit(call *engine.Call, counter *prometheus.CounterVec, operation string) {
	state.Whole(call.Tx).After(func(context.Context) error {
		counter.WithLabelValues(operation).Inc()
		return nil
	})
}

// Describe implements prometheus.Collector.
func (m metrics) Describe(out chan<- *prometheus.Desc) {
	m.issued.Describe(out)
	m.invitations.Describe(out)
	m.overdue.Describe(out)
}

// Collect implements prometheus.Collector.
func (m metrics) Collect(out chan<- prometheus.Metric) {
	m.issued.Collect(out)
	m.invitations.Collect(out)
	m.overdue.Collect(out)
}
