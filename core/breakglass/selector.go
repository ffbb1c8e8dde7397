package breakglass

import (
	"regexp"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/cutoff"
	"github.com/conclave-secrets/conclave/core/identity"
	"github.com/conclave-secrets/conclave/core/member"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// everything is the term that selects the whole cluster. An empty selector never does.
const everything = "all"

// keys are those of terms, in the order in which they are resolved.
var keys = []string{
	"namespace", "mount", "path", "class", "owner", "environment", "sensitivity",
	"entity", "group", "alias", "spiffe", "certificate", "token", "network", "role", "read", "since", "node",
}

var (
	serialForm   = regexp.MustCompile(`^[0-9a-f]{32}$`)
	accessorForm = regexp.MustCompile(`^[0-9a-f]{16,64}$`)
)

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// termsOf splits a selector. Its errors name keys alone: a value may be a token, pasted by mistake.
func termsOf(selector []string) (map[string]string, error) {
	terms := map[string]string{}
	if slices.Equal(selector, []string{everything}) {
		return terms, nil
	}
	for _, term := range selector {
		key, value, _ := strings.Cut(term, "=")
		switch {
		case key == "env":
			return nil, invalid("use the term environment")
		case !slices.Contains(keys, key):
			return nil, invalid("a selector must be %q alone, or KEY=VALUE terms with the keys %s", everything, strings.Join(keys, ", "))
		case strings.Trim(value, "/* ") == "":
			return nil, invalid("the term %s has no value", key)
		case terms[key] != "":
			return nil, invalid("the term %s is given twice; all terms must match, so propose one order for each value", key)
		case key != "certificate" && strings.Contains(folderOf(value), "*"):
			return nil, invalid("the term %s does not accept patterns; a path includes everything below it", key)
		}
		if err := engine.CheckLine("the term "+key, value, engine.MaxPath); err != nil {
			return nil, err
		}
		terms[key] = value
	}
	switch {
	case len(terms) == 0:
		return nil, invalid("specify a selector, such as group=ci or environment=prod; %q selects the whole cluster", everything)
	case terms["node"] != "" && len(terms) > 1:
		return nil, invalid("the term node cannot be combined with other terms")
	case (terms["read"] == "") != (terms["since"] == ""):
		return nil, invalid("the terms read and since must be used together: read=secret/app/db since=2027-01-31T08:00:00Z")
	}
	return terms, nil
}

func folderOf(path string) string { return strings.Trim(strings.TrimSuffix(path, "/*"), "/") }

// resolver looks up the names of a selector in its namespace.
type resolver struct {
	*Store
	v     *state.View
	scope *peerv1.Scope
}

// resolve refuses names that there are not: a typing error must not pass for an empty scope.
func (s *Store) resolve(root *state.View, selector []string) (*peerv1.Scope, error) {
	terms, err := termsOf(selector)
	if err != nil {
		return nil, err
	}
	r := &resolver{s, root, &peerv1.Scope{Owner: terms["owner"], Environment: terms["environment"], Sensitivity: terms["sensitivity"], Alias: terms["alias"]}}
	steps := map[string]func(string) error{
		"namespace": r.namespace, "mount": r.path, "path": r.path, "role": r.role, "class": r.class, "entity": r.entity, "group": r.group,
		"spiffe": r.spiffe, "certificate": r.certificate, "token": r.token, "network": r.network, "read": r.read, "since": r.since, "node": r.node,
	}
	for _, key := range keys {
		if step := steps[key]; step != nil && terms[key] != "" {
			if err := step(terms[key]); err != nil {
				return nil, fault.Wrap(err, fault.KindOf(err), "the term %s: %s", key, fault.From(err).Msg)
			}
		}
	}
	return r.scope, nil
}

func (r *resolver) namespace(path string) error {
	at, err := state.Within(r.v, folderOf(path))
	if err != nil {
		return err
	}
	if len(at.Views) <= len(at.Names) {
		return at.Closed
	}
	r.v = at.Views[len(at.Views)-1]
	r.scope.Namespace = r.v.Namespace()
	return nil
}

func (r *resolver) path(path string) error {
	if path = folderOf(path); strings.HasPrefix(path, mount.Auth) {
		return r.role(path)
	}
	m, inside := r.Mounts.Of(r.v, path)
	switch {
	case r.scope.Mount != "":
		return invalid("a path includes its mount, so omit the term mount")
	case m == nil || !m.Secrets():
		return invalid("there is no such mount; see 'conclave mount list', and use the term namespace to select a namespace")
	case inside != "" && m.Engine.Effects == nil && r.v.RevisionOf(m.Prefix+recordOf(m, inside)) == 0 && r.v.Count(m.Prefix+recordOf(m, inside)+"/") == 0:
		return errNoSecret
	}
	r.scope.Mount, r.scope.Path = m.Prefix, recordOf(m, inside)
	return nil
}

var errNoSecret = invalid("there is no such secret or directory; specify the path as for 'conclave kv get', without data/")

// recordOf takes database/static-creds/app for database/static-roles/app.
func recordOf(m *mount.Mount, inside string) string {
	if route := m.Engine.Revealing(); route != nil && route.Reveals.Record != "" {
		if name, ok := strings.CutPrefix(inside+"/", strings.TrimRight(route.Pattern, "*+")); ok {
			return folderOf(route.Reveals.Record + name)
		}
	}
	return inside
}

func (r *resolver) role(path string) error {
	m, inside := r.Mounts.Of(r.v, folderOf(path))
	switch {
	case r.scope.Origin != "":
		return invalid("specify one auth method or role")
	case m == nil || !strings.HasPrefix(folderOf(path), mount.Auth) || inside != "" && r.v.RevisionOf(m.Prefix+inside) == 0:
		return invalid("there is no such auth method, role or user; specify its full path, such as auth/approle/role/ci")
	}
	r.scope.Origin = m.Prefix + inside
	return nil
}

func (r *resolver) class(name string) error {
	class, err := engine.ClassNamed(name)
	if r.scope.Class = int32(class); err == nil && class == 0 {
		return invalid("specify a class, such as api-key")
	}
	return err
}

func (r *resolver) entity(name string) error {
	tx := r.v.Begin(false)
	id, err := identity.Named(tx, name)
	if err != nil {
		return err
	}
	if identity.Exists(r.v, name) { // or a name could draw the order away from an id
		id = name
	}
	if r.scope.Entity = id; id == "" {
		return invalid("there is no such entity; to select by login name, use the term alias")
	}
	return nil
}

func (r *resolver) group(name string) error {
	groups, err := r.Identities.Groups(r.v)
	if err != nil {
		return err
	}
	if r.scope.Group = groups.ID(name); r.scope.Group == "" {
		return invalid("there is no such group; see 'conclave list identity/group/name'")
	}
	return nil
}

func (r *resolver) spiffe(prefix string) error {
	if r.scope.Spiffe = folderOf(prefix); !strings.HasPrefix(r.scope.Spiffe, "spiffe://") {
		return invalid("specify a SPIFFE ID prefix, such as spiffe://example.org/ns/ci")
	}
	return nil
}

func (r *resolver) certificate(name string) error {
	r.scope.Certificate = name
	if serial := strings.ToLower(strings.ReplaceAll(name, ":", "")); serialForm.MatchString(serial) { // as OpenSSL prints it, too
		root, _ := r.v.In("")
		r.scope.Certificate = access.FirstOf(root, serial)
		for record, x := range root.Scan(access.CertificatesPrefix+serial+"/", "") {
			r.scope.Certificate = access.FirstSerial(record, x)
		}
	}
	return nil
}

func (r *resolver) token(accessor string) error {
	if r.scope.Token = accessor; !accessorForm.MatchString(accessor) {
		return invalid("specify a token by its accessor; see 'conclave token lookup'")
	}
	return nil
}

func (r *resolver) network(text string) error {
	network, err := engine.Network(text)
	if err != nil {
		return invalid("expected a CIDR block or an IP address, such as 10.0.0.0/8, 2001:db8::/32 or 10.1.2.3")
	}
	r.scope.Network = network.String()
	return nil
}

func (r *resolver) read(path string) error {
	m, inside := r.Mounts.Of(r.v, folderOf(path))
	if m == nil || !m.Secrets() || r.v.RevisionOf(m.Prefix+recordOf(m, inside)) == 0 {
		return invalid("there is no such secret; specify the path as for 'conclave kv get', without data/")
	}
	r.scope.Read = m.Prefix + recordOf(m, inside)
	return nil
}

func (r *resolver) since(text string) error {
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			r.scope.Since = t.Unix()
			return nil
		}
	}
	return invalid("specify a date or a time, such as 2027-01-31 or 2027-01-31T08:00:00Z")
}

func (r *resolver) node(id string) error {
	r.scope.Node = id
	if _, removed := r.v.Open(state.OpenRemoved + id); removed { // the keys that it had are still to change
		return nil
	}
	_, err := member.Find(r.v.Begin(false), id)
	return err
}

// checkActions refuses actions that would not do for a scope what people expect.
func checkActions(s *cutoff.Scope, actions []string) error {
	if len(actions) == 0 {
		return invalid("specify at least one action: %s", strings.Join(order.Actions, ", "))
	}
	for _, action := range actions {
		switch {
		case !slices.Contains(order.Actions, action):
			return invalid("unknown action; valid actions: %s", strings.Join(order.Actions, ", "))
		case s.Node != "" && (action != order.Revoke && action != order.Rotate || !slices.Contains(actions, order.Revoke)):
			return invalid("an order for a node requires the action revoke and may also have rotate")
		case (action == order.Lock || action == order.ReadOnly) && s.Namespace == "" && !s.Whole():
			return invalid("%s applies to a whole namespace or the cluster: add namespace=NAME, or select %q", action, everything)
		}
	}
	return nil
}
