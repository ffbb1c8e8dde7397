package format

import (
	"cmp"

	"github.com/conclave-secrets/conclave/audit"
)

const ocsfVersion = "1.8.0"

// ocsfActivity is an activity of an OCSF class. The class's thousands are its category.
type ocsfActivity struct {
	class, id       int64
	className, name string
}

func ocsfActivityOf(r *audit.Record) ocsfActivity {
	if isLogin(r) {
		return ocsfActivity{3002, 1, "Authentication", "Logon"}
	}
	a := ocsfActivity{6003, 99, "API Activity", action(r)}
	if r.Kind == audit.Event {
		return a
	}
	switch operation(r) {
	case "create":
		a.id, a.name = 1, "Create"
	case "read", "list":
		a.id, a.name = 2, "Read"
	case "update", "patch":
		a.id, a.name = 3, "Update"
	case "delete":
		a.id, a.name = 4, "Delete"
	}
	return a
}

// appendOCSF gives an Authentication event for a login, and otherwise an API Activity event.
func appendOCSF(b []byte, e *Event) []byte {
	r, o, a := withActor(e.Record), object(append(b, '{')), ocsfActivityOf(e.Record)
	o.number("time", r.Time.UnixMilli())
	o.number("category_uid", a.class/1000)
	o.number("class_uid", a.class)
	o.text("class_name", a.className)
	o.number("activity_id", a.id)
	o.text("activity_name", a.name)
	o.number("type_uid", a.class*100+a.id)
	o.number("severity_id", ocsfSeverities[SeverityOf(r)])
	o.number("status_id", ocsfStatus[Outcome(r)])
	o.text("status_code", r.Error)
	o.text("status_detail", reason(r))
	o.positive("duration", r.Duration.Milliseconds())
	o.object("metadata", func() {
		o.text("version", ocsfVersion)
		o.text("uid", e.UID)
		o.text("correlation_uid", r.ID)
		o.object("product", func() {
			o.text("name", "Conclave")
			o.text("vendor_name", "Conclave")
			o.text("version", e.Version)
		})
	})
	o.object("src_endpoint", func() {
		ip, port := source(r)
		if o.text("ip", ip); ip == "" {
			o.text("name", e.Node)
		}
		o.positive("port", port)
	})
	o.object("dst_endpoint", func() { o.text("name", e.Node) })
	if isLogin(r) {
		o.object("user", func() {
			o.text("name", cmp.Or(user(r), "unknown"))
			o.text("uid", r.Identity.ID)
		})
		o.object("service", func() { o.text("name", r.Mount) })
	} else {
		o.ocsfRequest(r)
	}
	o.object("unmapped", func() { o.details(e) })
	return append(o, '}')
}

var ocsfSeverities = [...]int64{Info: 1, Warning: 3, High: 4}

var ocsfStatus = map[string]int64{"unknown": 0, "success": 1, "failure": 2}

func (o *object) ocsfRequest(r *audit.Record) {
	o.object("actor", func() {
		if r.Kind == audit.Event {
			o.text("app_name", self)
		}
		if r.Identity.Kind == self {
			return
		}
		o.object("user", func() {
			o.text("name", cmp.Or(r.Identity.Name, r.Identity.Kind, "anonymous"))
			o.text("uid", r.Identity.ID)
		})
	})
	o.object("api", func() {
		o.text("operation", cmp.Or(action(r), "unknown"))
		o.object("request", func() { o.text("uid", r.ID) })
		o.object("service", func() { o.text("name", r.MountType) })
	})
	if r.Path != "" {
		*o = append(*o, `,"resources":[{`...)
		o.text("name", r.Path)
		o.text("type", r.MountType)
		o.text("namespace", r.Namespace)
		*o = append(*o, "}]"...)
	}
}
