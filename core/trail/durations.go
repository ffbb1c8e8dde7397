package trail

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Durations counts and times operations by verb and outcome. Paths and identities are in the audit
// log, not here.
type Durations struct{ *prometheus.HistogramVec }

// NewDurations returns a metric without samples.
func NewDurations() Durations {
	return Durations{prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "conclave_request_duration_seconds", Help: "time from the first byte of a request to its response",
		Buckets: []float64{.0001, .0005, .001, .005, .01, .05, .1, .5, 1, 5, 30},
	}, []string{"verb", "outcome"})}
}

// Took adds an operation.
func (m Durations) Took(verb string, err error, d time.Duration) {
	outcome := "ok"
	if err != nil {
		outcome = fault.KindOf(err).String()
	}
	m.WithLabelValues(verb, outcome).Observe(d.Seconds())
}
