package breakglass

import (
	"context"
	"path"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// The job writes to the audit log before it commits that it has done so. After a crash something
// may be there twice, and nothing is missing.

// searched is how much of the audit log a drill has each node read.
const searched = 32 << 20

func (s *Store) note(e *entry, event string, fields ...audit.Field) error {
	return s.Host.Note("breakglass/"+event, append([]audit.Field{{Name: "incident", Value: e.said.Incident}, {Name: "order", Value: e.said.Id}}, fields...)...)
}

func (s *Store) recordEvents(ctx context.Context, seen *entry) (bool, error) {
	events := seen.Order.Timeline
	for i := int(seen.Recorded); i < len(events); i++ {
		fields := []audit.Field{{Name: "event", Value: strconv.Itoa(i)}, {Name: "detail", Value: events[i].Detail}}
		if slices.Contains([]string{"proposed", "activated", "withdrawn"}, events[i].Event) {
			fields = append(fields, audit.Field{Name: "by", Value: seen.said.Proposer})
		}
		if err := s.note(seen, events[i].Event, fields...); err != nil {
			return false, err
		}
	}
	committed, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
		e, err := load(tx, s.Host.Node().Now(), seen.said.Id)
		if err != nil {
			return err
		}
		for ; int(e.Recorded) < len(events); e.Recorded++ {
			if err := s.raise(e, events[e.Recorded]); err != nil {
				return err
			}
		}
		return e.save()
	})
	if committed {
		for _, x := range events[seen.Recorded:] {
			s.counter.WithLabelValues(eventName(x), strconv.FormatBool(seen.said.Drill)).Inc()
		}
	}
	return committed, err
}

// recordTargets names each target that is about to be hit, a line each.
func (s *Store) recordTargets(e *entry, all []*target) error {
	var lines []string
	for _, t := range all {
		if t.Shown.Status != order.Skipped {
			lines = append(lines, t.Shown.Kind+" "+path.Join(t.Shown.Namespace, t.Shown.Id))
		}
	}
	for some := range slices.Chunk(lines, pageSize) {
		if err := s.note(e, "targets", audit.Field{Name: "targets", Value: strings.Join(some, "\n")}); err != nil {
			return err
		}
	}
	return nil
}

// audited reads the log of the node that answers.
func (s *Store) audited(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.OrderAudit, error) {
	e, err := named(call)
	if err != nil {
		return nil, err
	}
	return engine.Ask(ctx, call, "audit", func(context.Context) (*conclavev1.OrderAudit, error) {
		out := new(conclavev1.OrderAudit)
		return out, s.Log.Recent(searched, func(r *audit.Record) { e.tally(out, r) })
	})
}

func (e *entry) tally(out *conclavev1.OrderAudit, r *audit.Record) {
	if canary := e.Scope.GetCanary(); canary != "" && r.Namespace == canary && r.Kind == audit.Response && r.Verb == string(engine.Read) && r.Error == "" {
		out.Reads++
	}
	if r.Kind != audit.Event || !slices.ContainsFunc(r.Fields, func(f audit.Field) bool { return f.Name == "order" && f.Value == e.said.Id }) {
		return
	}
	for _, f := range r.Fields {
		if n, err := strconv.ParseUint(f.Value, 10, 32); f.Name == "event" && err == nil {
			out.Events = append(out.Events, uint32(n))
		} else if f.Name == "targets" {
			out.Targets += uint32(strings.Count(f.Value, "\n") + 1)
		}
	}
}
