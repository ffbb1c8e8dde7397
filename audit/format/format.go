// Package format spells audit records for SIEMs: as the log does, as Vault does, and in OCSF, ECS
// and CEF.
//
// Every format gives one line for one event. Text that callers choose, such as paths and names,
// only ever appears as an escaped value.
package format

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
)

// Event is a record and its origin.
type Event struct {
	*audit.Record
	// UID identifies the event. A repeated event has the same.
	UID string
	// Cluster, Node and Version are those of the node that wrote the log.
	Cluster, Node, Version string
	// N is the record's sequence number, or -1 for an event that is not in the log.
	N int64
	// Line is the record as the log has it, or nil if there is none or Record differs from it.
	Line []byte
	// Truncated says that Record lacks parts of the logged record.
	Truncated bool
}

// Format is a spelling of events.
type Format struct {
	Name string
	// Append appends an event without a line feed.
	Append func(b []byte, e *Event) []byte
	// JSON says that an event is a JSON object.
	JSON bool
	// perRequest says that readers count an event as a request.
	perRequest bool
}

// The formats.
var (
	Native = &Format{Name: "native", Append: appendNative, JSON: true}
	Vault  = &Format{Name: "vault", Append: appendVault, JSON: true}
	OCSF   = &Format{Name: "ocsf", Append: appendOCSF, JSON: true, perRequest: true}
	ECS    = &Format{Name: "ecs", Append: appendECS, JSON: true, perRequest: true}
	CEF    = &Format{Name: "cef", Append: appendCEF, perRequest: true}

	All = []*Format{Native, Vault, OCSF, ECS, CEF}
)

// Named returns a format, or nil.
func Named(name string) *Format {
	if i := slices.IndexFunc(All, func(f *Format) bool { return f.Name == name }); i >= 0 {
		return All[i]
	}
	return nil
}

// Omits reports whether the format has no event for a record. The response to a read says all that
// its request record does. The request record of a change is kept, because the node can fail after
// the change and before its response.
func (f *Format) Omits(r *audit.Record) bool {
	return f.perRequest && r.Kind == audit.Request && IsRead(r)
}

// IsRead reports whether a record is about a request that changes nothing.
func IsRead(r *audit.Record) bool { return r.Verb == "read" || r.Verb == "list" || r.Verb == "scan" }

// operation names what was done as Vault does.
func operation(r *audit.Record) string {
	switch {
	case r.Kind == audit.Event, r.Verb == "write":
		return cmp.Or(r.Operation, "update")
	case r.Verb == "scan":
		return "list"
	}
	return cmp.Or(r.Verb, "read")
}

// action is the operation of a request, or the type of an event.
func action(r *audit.Record) string {
	switch {
	case r.Kind == audit.Event && r.Verb == "":
		return r.Path
	case r.Kind == audit.Event:
		return r.Verb
	case isLogin(r):
		return "login"
	}
	return operation(r)
}

func isLogin(r *audit.Record) bool {
	rest, ok := strings.CutPrefix(r.Path, r.Mount)
	device := rest == "oidc/poll" && r.Error != "invalid" // a pending poll is not a failed login
	return ok && strings.HasPrefix(r.Mount, "auth/") && (rest == "login" || strings.HasPrefix(rest, "login/") || rest == "oidc/callback" || device)
}

// user is the name of the caller, or the name with which a login was tried.
func user(r *audit.Record) string {
	if r.Identity.Name != "" || !isLogin(r) {
		return r.Identity.Name
	}
	_, name, _ := strings.Cut(r.Path[len(r.Mount):], "login/")
	return name
}

// source returns the client's IP address and port. Either can be zero.
func source(r *audit.Record) (ip string, port int64) {
	if at, err := netip.ParseAddrPort(r.Remote); err == nil {
		return at.Addr().Unmap().WithZone("").String(), int64(at.Port())
	}
	if at, err := netip.ParseAddr(r.Remote); err == nil {
		return at.Unmap().WithZone("").String(), 0
	}
	return "", 0
}

func protocol(r *audit.Record) string {
	name, _, _ := strings.Cut(r.Edge, ",")
	return name
}

func policies(r *audit.Record) []string {
	if len(r.IdentityPolicies) == 0 {
		return r.Policies
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Policies, r.IdentityPolicies))))
}

func tokenType(r *audit.Record) string {
	switch r.Identity.Kind {
	case "token":
		return "service"
	case "batch token":
		return "batch"
	}
	return ""
}

// input and output are the details of the request and of the response or event.
func input(r *audit.Record) []audit.Field {
	if r.Kind == audit.Request {
		return r.Fields
	}
	return r.Input
}

func output(r *audit.Record) []audit.Field {
	if r.Kind == audit.Request {
		return nil
	}
	return r.Fields
}

func reason(r *audit.Record) string {
	if r.Kind == audit.Request { // it would be the caller's input
		return ""
	}
	return r.Field("reason")
}

// appendNative gives a logged line unchanged, so that a copy can be verified. Other events have no
// "n" and no "sum".
func appendNative(b []byte, e *Event) []byte {
	if e.Line != nil {
		return append(b, e.Line...)
	}
	b = e.AppendJSON(b)
	o := object(b[:len(b)-1])
	o.text("cluster", e.Cluster)
	o.text("node", e.Node)
	o.text("event_id", e.UID)
	o.text("outcome", Outcome(e.Record))
	o.text("severity", SeverityOf(e.Record).String())
	o.flag("truncated", e.Truncated)
	return append(o, '}')
}

// details are what OCSF and ECS have no fields for. The keys are fixed, because free keys break the
// mappings of an index.
func (o *object) details(e *Event) {
	o.text("cluster", e.Cluster)
	o.text("node", e.Node)
	o.text("kind", e.Kind.String())
	o.text("request_id", e.ID)
	o.text("protocol", protocol(e.Record))
	o.text("namespace", e.Namespace)
	o.text("verb", e.Verb)
	o.text("path", e.Path)
	o.text("mount", e.Mount)
	o.text("mount_type", e.MountType)
	o.text("identity_kind", e.Identity.Kind)
	o.text("identity_namespace", e.CallerNamespace)
	o.text("entity_id", e.Entity)
	o.list("policies", policies(e.Record)...)
	o.text("decision", e.Decision)
	o.text("revision", e.Revision)
	o.text("identity_metadata", fieldsText(metadata(e.Record)))
	o.text("request_fields", fieldsText(input(e.Record)))
	o.text("fields", fieldsText(output(e.Record)))
	o.flag("truncated", e.Truncated)
}
