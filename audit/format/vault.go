package format

import (
	"cmp"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
)

// appendVault follows the audit entries of Vault 2.0.1. An event of the cluster is a response.
func appendVault(b []byte, e *Event) []byte {
	r, o := withActor(e.Record), object(append(b, '{'))
	o.time("time", r.Time)
	if r.Kind == audit.Request {
		o.text("type", "request")
	} else {
		o.text("type", "response")
	}
	o.text("error", vaultError(r))
	o.object("auth", func() {
		if isLogin(r) && r.Kind == audit.Response && r.Error == "" {
			o.issuedToken(r)
		} else {
			o.callerToken(r)
		}
		if r.Kind != audit.Event {
			o.object("policy_results", func() { o.boolean("allowed", isLogin(r) || r.Decision == "allowed" || r.Decision == "limited") })
		}
	})
	o.object("request", func() { o.vaultRequest(r) })
	if r.Kind != audit.Request {
		o.object("response", func() {
			o.vaultMount(r)
			o.object("data", func() { o.fields(r.Fields) })
			if r.Field("issued_policies") != "" || r.Field("issued_accessor") != "" {
				o.object("auth", func() { o.issuedToken(r) })
			}
		})
	}
	o.object("conclave", func() {
		o.text("event_id", e.UID)
		o.text("cluster", e.Cluster)
		o.text("node", e.Node)
		o.text("kind", r.Kind.String())
		o.text("error", r.Error)
		o.text("outcome", Outcome(r))
		o.text("severity", SeverityOf(r).String())
		o.flag("truncated", e.Truncated)
	})
	return append(o, '}')
}

// vaultError is empty unless Vault would fail the request: parsers take any error for a failure,
// and a read of a missing secret has none there.
func vaultError(r *audit.Record) string {
	switch {
	case r.Kind == audit.RelayUnknown:
		return "the outcome is unknown"
	case r.Kind == audit.Event && Outcome(r) == "failure":
		return cmp.Or(r.Error, action(r))
	case isLogin(r) && r.Kind == audit.Request:
		return ""
	case isLogin(r) && r.Error == "unauthenticated":
		return "invalid credentials"
	case r.Decision == "denied":
		return "permission denied"
	case r.Error == "not_found" && r.Mount != "" && (IsRead(r) || r.Verb == "delete"):
		return ""
	}
	return strings.ReplaceAll(r.Error, "_", " ")
}

func (o *object) callerToken(r *audit.Record) {
	o.text("display_name", cmp.Or(r.Identity.Name, r.Identity.Kind))
	o.text("accessor", r.Identity.ID)
	o.text("entity_id", r.Entity)
	o.list("policies", policies(r)...)
	o.list("token_policies", r.Policies...)
	o.list("identity_policies", r.IdentityPolicies...)
	o.object("metadata", func() { o.fields(metadata(r)) })
	if r.Kind != audit.Event {
		o.text("token_type", cmp.Or(tokenType(r), "default"))
	}
}

func (o *object) issuedToken(r *audit.Record) {
	if isLogin(r) {
		o.text("display_name", r.Identity.Name)
		o.object("metadata", func() { o.fields(metadata(r)) })
	}
	o.text("accessor", r.Field("issued_accessor"))
	o.text("entity_id", r.Field("issued_entity_id"))
	if names := r.Field("issued_policies"); names != "" {
		o.list("policies", strings.Split(names, ",")...)
		o.list("token_policies", strings.Split(names, ",")...)
	}
	o.text("token_type", cmp.Or(r.Field("issued_token_type"), "service"))
}

func (o *object) vaultRequest(r *audit.Record) {
	op, path := operation(r), cmp.Or(r.Requested, r.Path)
	if r.RequestedVerb != "" {
		op = operation(&audit.Record{Verb: r.RequestedVerb})
	}
	if op == "list" && !strings.HasSuffix(path, "/") {
		path += "/"
	}
	o.text("id", r.ID)
	o.text("operation", op)
	o.text("path", path)
	o.vaultMount(r)
	o.object("namespace", func() {
		if o.text("id", cmp.Or(r.Namespace, "root")); r.Namespace != "" {
			o.text("path", r.Namespace+"/")
		}
	})
	ip, port := source(r)
	o.text("remote_address", ip)
	o.positive("remote_port", port)
	o.positive("wrap_ttl", int64(r.WrapTTL.Seconds()))
	o.object("data", func() { o.fields(input(r)) })
}

var vaultMountTypes = map[string]string{"sys": "system", "kv-v1": "kv"}

func (o *object) vaultMount(r *audit.Record) {
	o.text("mount_point", r.Mount)
	o.text("mount_type", cmp.Or(vaultMountTypes[r.MountType], r.MountType))
	if strings.HasPrefix(r.Mount, "auth/") {
		o.text("mount_class", "auth")
	} else if r.Mount != "" {
		o.text("mount_class", "secret")
	}
}
