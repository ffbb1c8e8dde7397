package review

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

func (s *Store) run(ctx context.Context, _ uint64) error {
	defer s.publish(nil)
	for sleep.About(ctx, 10*time.Second) {
		if _, err := domain.Try(ctx, s.Host, s.remind); domain.IgnoreTransient(err) != nil {
			return err
		}
	}
	return nil
}

// remind counts the open reviews, and raises a daily event for each overdue one.
func (s *Store) remind(tx *state.Tx) error {
	now, counts := s.Host.Node().Now(), map[string]int64{}
	for v := range tx.View.Namespaces() {
		for path, x := range v.Scan(prefix, "") {
			if x.Owner == "" {
				continue
			}
			e, err := load(v.Begin(false), now, path[len(prefix):])
			if err != nil {
				return err
			}
			counts[e.Review.State]++
			if e.Review.State != overdue || now.Sub(time.Unix(e.Reminded, 0)) < day || tx.Touched() >= state.Piece {
				continue
			}
			e.tx, e.Reminded = tx.In(v), now.Unix()
			e.tx.Guard(path)
			if err := cmp.Or(e.save(), s.announce(e, "review.overdue")); err != nil {
				return err
			}
		}
	}
	s.publish(counts)
	return nil
}

func (s *Store) publish(counts map[string]int64) {
	s.open.Store(counts[open])
	s.overdue.Store(counts[overdue])
}

var reviewsMetric = prometheus.NewDesc("conclave_access_reviews",
	"access reviews that are not signed off, by state (open or overdue); reported by the leader, 0 on other nodes", []string{"state"}, nil)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) { out <- reviewsMetric }

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	out <- prometheus.MustNewConstMetric(reviewsMetric, prometheus.GaugeValue, float64(s.open.Load()), open)
	out <- prometheus.MustNewConstMetric(reviewsMetric, prometheus.GaugeValue, float64(s.overdue.Load()), overdue)
}
