package format

import (
	"cmp"

	"github.com/conclave-secrets/conclave/audit"
)

const ecsVersion = "9.4.0"

var ecsSeverities = [...]int64{Info: 21, Warning: 47, High: 73}

var ecsTypes = map[string]string{"create": "creation", "read": "access", "list": "access", "update": "change", "patch": "change", "delete": "deletion"}

// appendECS gives an event in the Elastic Common Schema.
func appendECS(b []byte, e *Event) []byte {
	r, o := withActor(e.Record), object(append(b, '{'))
	o.time("@timestamp", r.Time)
	o.object("ecs", func() { o.text("version", ecsVersion) })
	o.object("event", func() {
		o.text("id", e.UID)
		o.text("kind", "event")
		o.number("severity", ecsSeverities[SeverityOf(r)])
		o.text("dataset", "conclave.audit")
		o.text("action", action(r))
		o.ecsCategory(r)
		o.text("outcome", Outcome(r))
		o.text("reason", reason(r))
		o.positive("duration", r.Duration.Nanoseconds())
		if e.N >= 0 {
			o.number("sequence", e.N)
		}
	})
	o.object("error", func() { o.text("code", r.Error) })
	o.object("source", func() {
		ip, port := source(r)
		o.text("ip", ip)
		o.positive("port", port)
	})
	o.object("user", func() {
		o.text("name", user(r))
		o.text("id", r.Identity.ID)
		o.list("roles", policies(r)...)
	})
	o.object("service", func() {
		o.text("type", "conclave")
		o.text("version", e.Version)
		o.object("node", func() { o.text("name", e.Node) })
	})
	o.object("conclave", func() { o.details(e) })
	return append(o, '}')
}

func (o *object) ecsCategory(r *audit.Record) {
	switch kind := cmp.Or(ecsTypes[operation(r)], "info"); {
	case r.Kind == audit.Event:
		o.list("category", "configuration")
		o.list("type", "info")
	case isLogin(r):
		o.list("category", "authentication")
		o.list("type", "start")
	case r.Decision == "allowed" || r.Decision == "denied":
		o.list("category", "api")
		o.list("type", kind, r.Decision)
	default:
		o.list("category", "api")
		o.list("type", kind)
	}
}
