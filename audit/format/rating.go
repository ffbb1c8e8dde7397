package format

import (
	"cmp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
)

// Severity says how much attention a record needs.
type Severity uint8

// The severities, in ascending order.
const (
	Info Severity = iota
	Warning
	High
)

func (s Severity) String() string { return [...]string{"info", "warning", "high"}[s] }

type rating struct {
	severity Severity
	failure  bool
}

// rate derives the rating of an event from its type, so that it also applies to older logs.
func rate(r *audit.Record) rating {
	has := func(names ...string) bool {
		return slices.ContainsFunc(r.Fields, func(f audit.Field) bool { return slices.Contains(names, f.Name) })
	}
	switch strings.TrimPrefix(r.Path, "sys/") {
	case "audit/mismatch", "audit/rollback", "detections/denials":
		return rating{High, true}
	case "detections/root_token", "secret/compromised", "breakglass/activated", "recovered":
		return rating{High, false}
	case "audit/gap", "audit/rejected", "audit/sink/failing", "audit/sink/incomplete", "audit/sink/abandoned",
		"rotation/failed", "rotation/overdue", "rotation/stragglers", "secret/expired", "refusals", "seals/failing":
		return rating{Warning, true}
	case "audit/sink/changed", "audit/sink/removed", "secret/expiring", "secret/dismissed", "rotation/canceled", "rotation/paused",
		"seals/added", "seals/removed", "seals/repaired", "snapshot/restored", "join-rule/suspended", "dr/role", "jobs/clock":
		return rating{Warning, false}
	case "jobs/intents", "jobs/webhooks":
		if has("put_off", "withdrawn", "dropped", "given_up", "disabled") {
			return rating{Warning, true}
		}
	}
	if r.Verb == "repair" || has("warning") || r.Path == "sys/findings/state" && r.Field("state") == "live" ||
		strings.HasPrefix(r.Path, "sys/detections/") || strings.HasPrefix(r.Path, "sys/breakglass/") {
		return rating{Warning, false}
	}
	return rating{}
}

// Outcome is "success", "failure" or "unknown".
func Outcome(r *audit.Record) string {
	switch {
	case r.Kind == audit.Request, r.Kind == audit.RelayUnknown, r.Error == "unknown":
		return "unknown"
	case r.Error != "", r.Kind == audit.Event && rate(r).failure:
		return "failure"
	case r.Kind == audit.Event && r.Path == "sys/jobs/intents" && r.Field("waiting") != "":
		return "unknown"
	}
	return "success"
}

// SeverityOf returns the severity of a record.
func SeverityOf(r *audit.Record) Severity {
	switch {
	case r.Kind == audit.Event:
		return rate(r).severity
	case r.Decision == "denied":
		return Warning
	}
	return Info
}

// IsWarning reports whether the severity of a record is Warning or higher.
func IsWarning(r *audit.Record) bool { return SeverityOf(r) >= Warning }

// Rated adds the outcome and severity to the fields of an event that is not a routine success, and
// returns the event. The native format cannot add them later, because it copies the log.
func Rated(r *audit.Record) *audit.Record {
	if outcome := Outcome(r); IsWarning(r) || outcome != "success" {
		r.Fields = append(slices.Clip(r.Fields), audit.Field{Name: "outcome", Value: outcome}, audit.Field{Name: "severity", Value: SeverityOf(r).String()})
	}
	return r
}

// self is the actor of an event that no caller has caused.
const self = "conclave"

// withActor returns an event with the caller that its fields name, and other records unchanged.
func withActor(r *audit.Record) *audit.Record {
	if r.Kind != audit.Event || r.Identity != (audit.Identity{}) {
		return r
	}
	named := *r
	named.Remote = cmp.Or(r.Remote, r.Field("remote"))
	switch name := cmp.Or(r.Field("caller"), r.Field("by")); {
	case name != "":
		named.Identity, named.Entity = audit.Identity{Name: name, ID: r.Field("caller_id")}, r.Field("entity_id")
	case r.Path == "sys/refusals", r.Path == "sys/fetches":
		named.Identity.Name = "anonymous"
	default:
		named.Identity = audit.Identity{Kind: self, Name: self}
	}
	return &named
}
