// Package expiration lists and announces the expirations of what the cluster depends on.
package expiration

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

const queryTimeout = 3 * time.Second

// Watcher collects expirations.
type Watcher struct {
	Host      domain.Host
	Mounts    *mount.Router
	Authority *authority.Store
	// OfNode return the credentials of this node. They raise their own alarms, because a node can
	// need them while it is sealed. A nil function has none.
	OfNode []func() []*conclavev1.Expiration

	// announced is the leader's last list for the cluster.
	announced atomic.Pointer[conclavev1.ExpirationList]
}

// Domain has the route, the metric and the leader's job.
func (w *Watcher) Domain() domain.Domain {
	return domain.Domain{
		Answer: w.respond, Metrics: w,
		JobsWhileHeld: []cluster.Job{{Name: "expirations", Run: w.announce}},
		Sys: engine.Administering(impact.Neutral, domain.ForOperators(
			engine.Handle(engine.Read, "expirations", "read when the credentials that the cluster depends on expire", w.read),
		)...),
	}
}

func (w *Watcher) ofNode() (all []*conclavev1.Expiration) {
	for _, source := range w.OfNode {
		if source != nil {
			all = append(all, source()...)
		}
	}
	for _, e := range all {
		e.Node = member.NodeID(w.Host.Self())
	}
	return all
}

func (w *Watcher) respond(_ context.Context, message proto.Message) proto.Message {
	if _, ok := message.(*peerv1.ExpirationsQuery); !ok {
		return nil
	}
	return &conclavev1.ExpirationList{Expirations: w.ofNode()}
}

func (w *Watcher) read(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.ExpirationList, error) {
	replies, err := engine.Ask(ctx, call, "nodes", func(ctx context.Context) ([]member.Reply[*conclavev1.ExpirationList], error) {
		return member.AskAll[*conclavev1.ExpirationList](ctx, w.Host, queryTimeout, new(peerv1.ExpirationsQuery)), nil
	})
	if err != nil {
		return nil, err
	}
	s, err := w.survey(state.Whole(call.Tx).View, call.Now)
	if err != nil {
		return nil, err
	}
	for _, reply := range replies {
		if s.Expirations = append(s.Expirations, reply.Response.GetExpirations()...); reply.Failure != "" {
			s.NotCovered = append(s.NotCovered, "the node "+reply.Node+": "+string(reply.Failure))
		}
	}
	slices.SortStableFunc(s.Expirations, func(a, b *conclavev1.Expiration) int {
		return cmp.Compare(a.Expires.GetSeconds(), b.Expires.GetSeconds())
	})
	return s.ExpirationList, nil
}

var nextMetric = prometheus.NewDesc("conclave_next_expiration_timestamp_seconds",
	"The next expiration of each kind of credential that the node depends on. The leader adds those of the cluster.", []string{"kind"}, nil)

// Describe implements prometheus.Collector.
func (w *Watcher) Describe(out chan<- *prometheus.Desc) { out <- nextMetric }

// Collect implements prometheus.Collector.
func (w *Watcher) Collect(out chan<- prometheus.Metric) {
	next := map[string]int64{}
	for _, e := range append(w.ofNode(), w.announced.Load().GetExpirations()...) {
		next[e.Kind] = min(cmp.Or(next[e.Kind], math.MaxInt64), e.Expires.Seconds)
	}
	for kind, at := range next {
		out <- prometheus.MustNewConstMetric(nextMetric, prometheus.GaugeValue, float64(at), kind)
	}
}
