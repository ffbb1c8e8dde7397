package webhook

import (
	"encoding/json"
	"fmt"
	"iter"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/events"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// A pending event is a record at
//
//	core/webhook-events/NAME/WEBHOOK-ID/[-]MILLISECONDS-COUNTER-EVENT-ID[-r]
//
// so a scan yields urgent events first, and otherwise the oldest first.
const (
	eventsPrefix = "core/webhook-events/"
	urgentMark   = "-"
	routineMark  = "-r"
)

// message is what a webhook in the standard format receives.
type message struct {
	Type      string         `json:"type"`
	Timestamp time.Time      `json:"timestamp"`
	ID        string         `json:"id"`
	Cluster   string         `json:"cluster"`
	Epoch     uint64         `json:"epoch"`
	Namespace string         `json:"namespace"`
	Data      map[string]any `json:"data"`
}

// encode returns the body of an event that happens in a namespace.
func (s *Store) encode(in *state.View, now time.Time, id, kind string, data map[string]any) ([]byte, error) {
	path, err := in.Path()
	if err != nil {
		return nil, err
	}
	clean := make(map[string]any, len(data))
	for name, value := range data {
		if text, ok := value.(string); ok { // the catalog allows only strings
			value = redact.Text(text)
		}
		clean[name] = value
	}
	return json.Marshal(message{kind, now.UTC().Truncate(time.Second), id, state.Cluster(s.host.State()), in.Revision().Epoch, redact.Text(path), clean})
}

// Raise buffers an event for each subscribed webhook in the namespace of tx. It is delivered after
// the commit, at least once. The data must match the catalog in internal/events, and must not
// contain a secret value.
func (s *Store) Raise(tx *state.Tx, now time.Time, event string, data map[string]any) error {
	kind := events.Find(event)
	if err := kind.Check(data); err != nil {
		s.host.Logger().Warn(events.Undocumented, "cause", err)
	}
	var e *peerv1.WebhookEvent
	for path := range tx.View.Scan(prefix, "") {
		r, err := state.Read(tx, path, new(peerv1.WebhookRecord))
		if err != nil {
			return err
		}
		if !subscribes(r.Webhook.GetEvents(), event) || !passes(r.Webhook, data) || kind.Restricted && !r.SeesFindings {
			continue
		}
		if e == nil {
			e = &peerv1.WebhookEvent{Id: state.NewID(), Type: event, Created: now.Unix(), Subject: subjectOf(data)}
			if e.Body, err = s.encode(tx.View, now, e.Id, event, data); err != nil {
				return err
			}
		}
		name := fmt.Sprintf("%013x-%08x-%s", now.UnixMilli(), s.raised.Add(1), e.Id)
		switch {
		case kind.Urgent:
			name = urgentMark + name
		case kind.Routine:
			name += routineMark
		}
		if err := state.Write(tx, eventsOf(path, r)+name, e, 0); err != nil {
			return err
		}
	}
	return nil
}

func subscribes(patterns []string, event string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return engine.Glob(pattern, event) && (pattern != "*" || !events.Find(event).OptIn)
	})
}

// passes applies a webhook's filters. An event without the field does not pass.
func passes(w *conclavev1.Webhook, data map[string]any) bool {
	environment, _ := data["environment"].(string)
	return (w.Owner == "" || data["owner"] == w.Owner) && (len(w.Environments) == 0 || slices.Contains(w.Environments, environment))
}

// Wanted reports whether a webhook subscribes to an event.
func (*Store) Wanted(v *state.View, event string) bool {
	for path := range v.Scan(prefix, "") {
		if r, err := state.Read(v.Begin(false), path, new(peerv1.WebhookRecord)); err == nil && subscribes(r.Webhook.GetEvents(), event) {
			return true
		}
	}
	return false
}

// ReceivesAlarms reports whether an alarm would be sent to a webhook now.
func (*Store) ReceivesAlarms(root *state.View) bool {
	for path := range root.Scan(prefix, "") {
		r, err := state.Read(root.Begin(false), path, new(peerv1.WebhookRecord))
		if err == nil && subscribes(r.Webhook.GetEvents(), "alarm.raised") && passes(r.Webhook, nil) && !r.Gone && len(r.SuspendedBy) == 0 {
			return true
		}
	}
	return false
}

// subjectOf returns what an event is about. Events with the same subject are delivered in order.
func subjectOf(data map[string]any) string {
	for _, field := range []string{"path", "order", "finding", "alarm"} {
		if subject, ok := data[field].(string); ok {
			return subject
		}
	}
	return ""
}

// eventsOf returns the prefix of a webhook's events, given the path of its record.
func eventsOf(path string, r *peerv1.WebhookRecord) string {
	return eventsPrefix + strings.TrimPrefix(path, prefix) + "/" + r.Id + "/"
}

// eventsIn yields the records of a webhook's events in the order of delivery.
func eventsIn(in *state.View, to state.Key, r *peerv1.WebhookRecord) iter.Seq[string] {
	return func(yield func(string) bool) {
		for at := range in.Scan(eventsOf(to.Path, r), "") {
			if !yield(at) {
				return
			}
		}
	}
}

func isUrgent(at string) bool { return strings.HasPrefix(path.Base(at), urgentMark) }

// timeOf returns the part of an event's path that sorts by time.
func timeOf(at string) string {
	return strings.TrimPrefix(path.Base(at), urgentMark)
}

// ageOf returns how long an event has been pending, without decrypting it.
func ageOf(tx *state.Tx, at string, now time.Time) time.Duration {
	digits, _, _ := strings.Cut(timeOf(at), "-")
	created, _ := strconv.ParseInt(digits, 16, 64) // Raise wrote it
	return now.Sub(time.UnixMilli(created)) + time.Duration(tx.Older(at))*time.Second
}

// orphans finds the events of deleted webhooks.
func orphans(v *state.View, _ time.Time) (found []string) {
	for name := range waiting(v) {
		r, err := state.Read(v.Begin(false), prefix+name, new(peerv1.WebhookRecord))
		if err != nil {
			continue
		}
		all, own := eventsPrefix+name+"/", eventsOf(prefix+name, r)
		if v.Count(all) == v.Count(own) {
			continue
		}
		for path := range v.Scan(all, "") {
			if !strings.HasPrefix(path, own) {
				found = append(found, path)
			}
		}
	}
	return found
}

// waiting yields the names of the webhooks that have events.
func waiting(v *state.View) iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := range engine.Names(v.Begin(false).Below(eventsPrefix), "", "") {
			if !yield(strings.TrimSuffix(name, "/")) {
				return
			}
		}
	}
}
