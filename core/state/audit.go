package state

import (
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/audit"
)

// AuditEvent is an entry of the audit log that is not a request or a response. See
// docs/internals/design/audit.md#audit-events.
type AuditEvent struct {
	// Namespace is the ID of the namespace whose search finds the event.
	Namespace string
	// What is the path of the event below "sys/".
	What   string
	Fields []audit.Field
}

// Record returns the event as the log stores it.
func (e AuditEvent) Record() *audit.Record {
	fields := slices.Clone(e.Fields)
	if e.Namespace != "" {
		fields = append(fields, audit.Field{Name: "namespace_id", Value: e.Namespace})
	}
	return &audit.Record{Kind: audit.Event, Time: time.Now(), ID: NewID(), Path: "sys/" + e.What, Fields: fields}
}

// Audit adds an event in the transaction's namespace. It is written after the commit, for requests
// and jobs alike.
func (t *Tx) Audit(what string, fields ...audit.Field) {
	t.audited = append(t.audited, AuditEvent{Namespace: t.View.Namespace(), What: what, Fields: fields})
}

// AuditEvents returns the events that Audit has added in all namespaces.
func (t *Tx) AuditEvents() []AuditEvent { return t.audited }
