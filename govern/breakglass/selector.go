package breakglass

import (
	"fmt"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/order"
)

// everything is the term that selects the whole cluster. An empty selector never does.
const everything = "all"

// keys are those of terms, in the order in which they are resolved.
var keys = []string{
	"namespace", "mount", "path", "class", "owner", "environment", "sensitivity", "kind", "issuer", "serial", "name",
	"entity", "group", "alias", "spiffe", "certificate", "token", "network", "role", "read", "since", "node",
}

var (
	serialForm   = lazyregexp.New(`^[0-9a-f]{32}$`)
	accessorForm = lazyregexp.New(`^[0-9a-f]{16,64}$|^[0-9A-Za-z]{24}$`) // the second form is that of imported tokens
)

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// maxTerms bounds the work of judging a request by an order.
const maxTerms = 256

// termsOf splits a selector into the values of each key. Its errors name keys alone: a value may be
// a token, pasted by mistake.
func termsOf(selector []string) (map[string][]string, error) {
	terms := map[string][]string{}
	if slices.Equal(selector, []string{everything}) {
		return terms, nil
	}
	if len(selector) > maxTerms {
		return nil, invalid("a selector can have at most %d terms; select a directory or a label instead", maxTerms)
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
		case key != "certificate" && key != "name" && strings.Contains(folderOf(value), "*"):
			return nil, invalid("the term %s does not accept patterns; a path includes everything below it", key)
		}
		if err := engine.CheckLine("the term "+key, value, engine.MaxPath); err != nil {
			return nil, err
		}
		if !slices.Contains(terms[key], value) {
			terms[key] = append(terms[key], value)
		}
	}
	return terms, checkTerms(terms)
}

// checkTerms rejects combinations that have no clear meaning.
func checkTerms(terms map[string][]string) error {
	has := func(key string) bool { return len(terms[key]) > 0 }
	switch {
	case len(terms) == 0:
		return invalid("specify a selector, such as group=ci or environment=prod; %q selects the whole cluster", everything)
	case has("node") && (len(terms) > 1 || len(terms["node"]) > 1):
		return invalid("the term node cannot be repeated or combined with other terms")
	case has("read") != has("since"):
		return invalid("the terms read and since must be used together: read=secret/app/db since=2027-01-31T08:00:00Z")
	case len(terms["since"]) > 1:
		return invalid("the term since is given twice; it applies to all values of read")
	case len(terms["namespace"]) > 1 && slices.ContainsFunc([]string{"mount", "path", "entity", "group", "role", "issuer", "read"}, has):
		return invalid("the terms mount, path, entity, group, role, issuer and read name something in one namespace; propose one order for each namespace")
	}
	if slices.ContainsFunc(terms["role"], func(path string) bool { return isAuthPath(path) != isAuthPath(terms["role"][0]) }) {
		return invalid("the term role mixes auth roles and roles that issue certificates; propose one order for each")
	}
	for _, key := range []string{"mount", "path"} {
		if slices.ContainsFunc(terms[key], func(path string) bool { return isAuthPath(path) != isAuthPath(terms[key][0]) }) {
			return invalid("the term %s mixes auth methods and secrets; use the term role for the auth methods", key)
		}
	}
	return nil
}

func folderOf(path string) string { return strings.Trim(strings.TrimSuffix(path, "/*"), "/") }

// resolver looks up the names of a selector in its namespace.
type resolver struct {
	*Store
	call  *engine.Call
	v     *state.View
	scope *peerv1.Scope
}

// resolve is resolveFor without warnings.
func (s *Store) resolve(root *state.View, selector []string) (*peerv1.Scope, error) {
	return s.resolveFor(&engine.Call{Now: s.Host.Node().Now()}, root, selector)
}

// resolveFor rejects unknown names, so that a typo does not become an empty scope. The call gets
// warnings about namesakes.
func (s *Store) resolveFor(call *engine.Call, root *state.View, selector []string) (*peerv1.Scope, error) {
	terms, err := termsOf(selector)
	if err != nil {
		return nil, err
	}
	// The nth value of each term goes into the nth scope. Names are resolved in the namespace, of
	// which there is then only one.
	var scopes []*peerv1.Scope
	home := root
	for _, key := range keys {
		for i, value := range terms[key] {
			if i == len(scopes) {
				scopes = append(scopes, new(peerv1.Scope))
			}
			r := &resolver{s, call, home, scopes[i]}
			if err := r.step(key)(value); err != nil {
				if len(terms[key]) > 1 {
					key += fmt.Sprintf(" (value %d)", i+1)
				}
				return nil, fault.Wrap(err, fault.KindOf(err), "the term %s: %s", key, fault.From(err).Msg)
			}
			home = r.v
		}
	}
	if len(scopes) == 0 {
		return new(peerv1.Scope), nil
	}
	scopes[0].More, scopes[0].ByName = scopes[1:], scopes[0].Owner+scopes[0].Environment != ""
	return scopes[0], nil
}

// step returns what resolves one value of a term.
func (r *resolver) step(key string) func(string) error {
	text := func(field *string) func(string) error {
		return func(value string) error { *field = value; return nil }
	}
	return map[string]func(string) error{
		"namespace": r.namespace, "mount": r.path, "path": r.path, "role": r.anyRole, "class": r.class, "entity": r.entity, "group": r.group,
		"spiffe": r.spiffe, "certificate": r.certificate, "token": r.token, "network": r.network, "read": r.read, "since": r.since, "node": r.node,
		"kind": r.kind, "issuer": r.issuer, "serial": r.serial, "name": r.name,
		"owner": text(&r.scope.Owner), "environment": text(&r.scope.Environment), "sensitivity": text(&r.scope.Sensitivity), "alias": r.alias,
	}[key]
}

func (r *resolver) namespace(path string) error {
	root, _ := r.v.In("")
	at, err := state.Within(root, folderOf(path))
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
	if m != nil {
		inside = r.issuerByName(m, inside)
	}
	switch {
	case r.scope.Mount != "":
		return invalid("a path includes its mount, so omit the term mount")
	case m == nil || !m.Secrets():
		return invalid("there is no such mount; see 'conclave mount list', and use the term namespace to select a namespace")
	case inside != "" && m.Engine.External.Effects == nil && r.v.RevisionOf(m.Prefix+recordOf(m, inside)) == 0 && r.v.Count(m.Prefix+recordOf(m, inside)+"/") == 0:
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
	r.scope.Class = int32(class)
	if err == nil && class == 0 {
		return invalid("specify a class, such as api-key")
	}
	return err
}

func (r *resolver) people() people.Directory {
	return people.Directory{Mounts: r.Mounts, Identities: r.Identities}
}

func (r *resolver) entity(name string) error {
	m, err := r.people().ChooseEntity(r.v.Begin(false), r.call.Now, name)
	if err != nil {
		return err
	}
	if m == nil || m.Entity == nil {
		return invalid("there is no such entity; to select somebody who has never logged in, use the term alias")
	}
	r.scope.Entity = m.ID
	return nil
}

// alias also takes a name that has never logged in.
func (r *resolver) alias(name string) error {
	r.scope.Alias = name
	tx := r.v.Begin(false)
	all, _ := r.people().Find(tx, r.call.Now, name) // a warning must not block an order
	missed := slices.DeleteFunc(all, func(m *people.Match) bool {
		return !m.Enabled() || slices.ContainsFunc(m.Logins, func(l people.Login) bool { return l.Name == name })
	})
	if len(missed) > 0 {
		r.call.Warn("The term alias does not select %s; use the term entity or certificate", r.people().List(tx, r.call.Now, missed))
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
		return invalid("specify a token by its accessor; see 'conclave token show'")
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
