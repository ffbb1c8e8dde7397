// Package clock notices large gaps in cluster time, and lets operators confirm the time.
// See docs/internals/design/cluster.md#verified-time.
package clock

import (
	"context"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

type keeper struct{ host domain.Host }

// Domain has the leader's job and the routes for operators.
func Domain(host domain.Host) domain.Domain {
	k := keeper{host}
	return domain.Domain{
		JobsWhileHeld: []cluster.Job{{Name: "clock", Run: k.run}},
		Metrics: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "conclave_unverified_time_seconds", Help: "The gaps in cluster time that no operator has confirmed. Purges are postponed by this much.",
		}, func() float64 {
			c := state.ClockOf(host.State())
			return c.Unverified(c.Seen).Seconds()
		}),
		Sys: engine.Administering(impact.Neutral, domain.ForOperators(
			engine.Handle(engine.Read, "time", "read cluster time, and how much of it is unverified", read).Returns(statusSchema),
			engine.Handle(engine.Write, "time/confirm", "confirm cluster time after a gap, which resumes purges", k.confirm).Returns(statusSchema).Freeing(),
		)...),
	}
}

func statusSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.Integer("unix_time", "Cluster time, in seconds since 1970."),
		schema.Integer("unverified_seconds", "The sum of the gaps that were unconfirmed before the request."),
	)
}

func unverified(call *engine.Call) int64 {
	return int64(state.ClockOf(state.Whole(call.Tx).View.State()).Unverified(call.Now) / time.Second)
}

func read(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	return engine.JSON(map[string]int64{"unix_time": call.Now.Unix(), "unverified_seconds": unverified(call)})
}

func (k keeper) confirm(ctx context.Context, call *engine.Call, in *conclavev1.ConfirmTimeRequest) (*conclavev1.Json, error) {
	if in.Time != nil && call.Now.Sub(in.Time.AsTime()).Abs() > state.LargeGap {
		return nil, fault.New(fault.Precondition, "cluster time is now %s, which is not the time that you confirmed; verify it again", span.Date(call.Now))
	}
	if gap := unverified(call); gap > 0 {
		if k.host.Node().Ahead() > state.LargeGap {
			return nil, fault.New(fault.Precondition, "cluster time is ahead of the node clocks; correct the clocks, or run 'conclave operator set-time-back'")
		}
		call.Audit("unverified_seconds", strconv.FormatInt(gap, 10))
		state.Whole(call.Tx).ConfirmTime(call.Now)
	}
	return read(ctx, call, nil)
}
