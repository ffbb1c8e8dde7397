package health

import (
	"context"
	"maps"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// announcedPath has the alarms for which alarm.raised was sent and alarm.cleared was not.
	announcedPath = "core/alarms"
	pollInterval  = 2 * time.Second
	// clearDelay is how long an alarm must be absent. It gives a new leader time to raise the
	// alarms of its predecessor again, and keeps an alarm that flaps from flooding a channel.
	clearDelay = 15 * time.Second
	// maxAlarmEvents bounds one transaction, which writes each event for up to 50 webhooks.
	maxAlarmEvents = 50
)

// observation is what the nodes report at one time.
type observation struct {
	active map[string]*peerv1.AnnouncedAlarms_Alarm
	// silent has the members that did not respond. Their alarms are assumed to persist.
	silent map[string]bool
}

// announce raises an event when an alarm ID first appears on any node, and when it is gone from
// all.
func (r *Reporter) announce(ctx context.Context, _ uint64) error {
	absentSince := map[string]time.Time{}
	for sleep.About(ctx, pollInterval) {
		var subscribed bool
		err := domain.Read(r.Host, func(root *state.View) error {
			hooks, err := webhook.All(root.Begin(false))
			subscribed = slices.ContainsFunc(hooks, func(w *webhook.Info) bool { return w.Subscribes("alarm.raised") || w.Subscribes("alarm.cleared") })
			return err
		})
		if err == nil {
			var replies []statusReply
			if subscribed {
				replies = member.AskAll[*conclavev1.NodeStatus](ctx, r.Host, queryTimeout, new(peerv1.StatusQuery))
			}
			seen := observe(replies)
			_, err = domain.Change(ctx, r.Host, func(tx *state.Tx) error { return r.compare(tx, seen, absentSince) })
		}
		if domain.IgnoreTransient(err) != nil && ctx.Err() == nil {
			r.Host.Logger().Warn("cannot raise events for alarms yet", "cause", fault.Detail(err))
		}
	}
	return nil
}

func observe(replies []statusReply) observation {
	seen := observation{map[string]*peerv1.AnnouncedAlarms_Alarm{}, map[string]bool{}}
	for _, reply := range replies {
		seen.silent[reply.Node] = failureOf(reply) != ""
		for _, alarm := range reply.Response.GetAlarms() {
			if seen.active[alarm.Id] == nil {
				seen.active[alarm.Id] = &peerv1.AnnouncedAlarms_Alarm{Node: reply.Node, Message: alarm.Message}
			}
		}
	}
	return seen
}

// compare buffers the events for the differences between an observation and what was announced.
func (r *Reporter) compare(tx *state.Tx, seen observation, absentSince map[string]time.Time) error {
	announced, err := state.Read(tx, announcedPath, &peerv1.AnnouncedAlarms{})
	if err != nil {
		return err
	}
	all := map[string]*peerv1.AnnouncedAlarms_Alarm{}
	maps.Copy(all, seen.active)
	maps.Copy(all, announced.Alarms)
	next, changes := map[string]*peerv1.AnnouncedAlarms_Alarm{}, 0
	maps.Copy(next, announced.Alarms)
	for _, id := range slices.Sorted(maps.Keys(all)) {
		alarm, active, event := all[id], seen.active[id], ""
		if active != nil || seen.silent[alarm.Node] {
			delete(absentSince, id)
		} else if absentSince[id].IsZero() {
			absentSince[id] = time.Now()
		}
		switch since, absent := absentSince[id]; {
		case changes == maxAlarmEvents:
			continue
		case next[id] == nil:
			next[id], event = alarm, "alarm.raised"
		case absent && time.Since(since) >= clearDelay:
			delete(next, id)
			event = "alarm.cleared"
		case active != nil && active.Node != alarm.Node: // it moved, as with the leadership
			next[id] = &peerv1.AnnouncedAlarms_Alarm{Node: active.Node, Message: alarm.Message}
		default:
			continue
		}
		if changes++; event != "" {
			if err := r.Host.Raise(tx, r.Host.Node().Now(), event, map[string]any{"alarm": id, "node": alarm.Node, "message": alarm.Message}); err != nil {
				return err
			}
		}
	}
	maps.DeleteFunc(absentSince, func(id string, _ time.Time) bool { return all[id] == nil })
	if changes == 0 {
		return nil
	}
	return state.Write(tx, announcedPath, &peerv1.AnnouncedAlarms{Alarms: next}, 0)
}
