package mount

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Router finds what answers. It is made before the engines of core's own mounts, which ask it.
type Router struct {
	// ExemptRevocation is guard.Revocation.Exempt.
	ExemptRevocation func(*state.Tx)

	// DirectoryLabels returns the labels of a new secret at a path in a mount.
	DirectoryLabels func(v *state.View, mount, path string) engine.Directory
	// VerifyWorkload is that of engine.Options, for the whole path of a role.
	VerifyWorkload func(ctx context.Context, call *engine.Call, role string, claims map[string]any) (func() error, error)
	// Policies are checked before a mount is upgraded.
	Policies *access.Policies
	// References are for engine.Options.
	References engine.ReferenceRules
	// Attest returns the signer of destruction receipts for the mount at a path.
	Attest func(mount string) engine.Attester
	// Tokens returns the identity tokens of a mount.
	Tokens func(*Mount) engine.Tokens
	// Kinds are the engines and auth methods that mounts may be of, in the order in which people
	// read of them.
	Kinds            struct{ Engines, Methods []engine.Engine }
	Engines, Methods map[string]*engine.Engine // by type
	// BuiltIn are core's own mounts, by path. They are in every namespace.
	BuiltIn map[string]*Mount
	// Received reports whether the secret at a path was shared with a caller.
	Received func(v *state.View, caller *access.Caller, path string, now time.Time) bool
	tables   state.Cache[state.Key, engine.Revision, *Table]
	shared   state.Cache[string, sharedStamp, *sharedValue]
	// readOnly has the first segments of the patterns of read-only writes.
	readOnly map[string]bool
	indexed  sync.Once
}

// NewRouter returns a router for mounts of the given types.
func NewRouter(engines, methods []engine.Engine) *Router {
	s := &Router{Engines: byType(engines), Methods: byType(methods)}
	s.Kinds.Engines, s.Kinds.Methods = engines, methods
	return s
}

func byType(engines []engine.Engine) map[string]*engine.Engine {
	all := map[string]*engine.Engine{}
	for i := range engines {
		all[engines[i].Type] = &engines[i]
	}
	return all
}

var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreRebuilds, TablePath),
	engine.Declare(engine.RestoreNever, promises, completePrefix+"*"),
)

// Domain is what the router does besides finding.
func (s *Router) Domain() domain.Domain {
	return domain.Domain{
		Records: recordKinds,
		Sys:     engine.Administering(impact.Neutral, slices.Concat(s.routes(), s.methodRoutes(), s.labelRoutes())...),
		Tidy:    []domain.Search{{Job: "sweep", Every: 2 * time.Second, Find: s.orphans, WhileHeld: true}, {Job: "stale", Every: 10 * time.Second, Find: s.garbage, WhileHeld: true}},
		Keep: func(open func(string) bool) {
			s.tables.Keep(open)
			s.shared.Keep(open)
		},
	}
}

// orphans finds records that lie under no mount. The first part of a path is the mount's id.
func (s *Router) orphans(v *state.View, _ time.Time) (found []string) {
	table, err := s.Table(v)
	if err != nil {
		return nil
	}
	known := map[string]bool{"core": true}
	for _, e := range slices.Concat(table.Record.Entries, table.Record.Removed) {
		known[e.Id] = true
	}
	for after, more := "", true; more; {
		more = false
		for path := range v.Scan("", after) {
			id, _, _ := strings.Cut(path, "/")
			if known[id] {
				after, more = id+"0", true // "0" follows "/"
				break
			}
			found = append(found, path)
		}
	}
	return found
}

// Watched finds the records that an operation is about: those at the path that the star of its
// route stands for.
func (s *Router) Watched(v *state.View, verb engine.Verb, path string) *Target {
	m, rest := s.Of(v, path)
	if m == nil || m.BuiltIn {
		return nil
	}
	for i := range m.Engine.Routes {
		route := &m.Engine.Routes[i]
		if star, ok := route.Match(rest); ok && route.Verb == verb {
			return &Target{v.Namespace(), m, route, star}
		}
	}
	return nil
}

// Has reports whether there is a mount whose records have a prefix.
func (s *Router) Has(v *state.View, prefix string) bool { return s.PathOf(v, prefix) != "" }

// ByPrefix finds the mount whose records have a prefix, nil when there is none. It may have been
// removed, while it still has something to take back.
func (s *Router) ByPrefix(v *state.View, prefix string) *Mount {
	table, err := s.Table(v)
	if err != nil {
		return nil
	}
	for _, m := range table.ByPath {
		if m.Prefix == prefix {
			return m
		}
	}
	if i := slices.IndexFunc(table.Removed, func(m *Mount) bool { return m.Prefix == prefix }); i >= 0 {
		return table.Removed[i]
	}
	return nil
}

// PathOf is where a mount is now, "" when it is gone.
func (s *Router) PathOf(v *state.View, prefix string) string {
	table, err := s.Table(v)
	if err != nil {
		return ""
	}
	for _, e := range table.Record.Entries {
		if e.Id+"/" == prefix {
			return e.Mount.Path
		}
	}
	return ""
}

// Resolve finds what answers a verb at a path, of the routes that fit the input.
func (s *Router) Resolve(v *state.View, verb engine.Verb, path string, fits func(*engine.Route) bool) (t Target, found bool) {
	m, rest := s.Of(v, path)
	if m == nil {
		return t, false
	}
	for i := range m.Engine.Routes {
		route := &m.Engine.Routes[i]
		if route.Verb != verb || route.RootNamespace && v.Namespace() != "" {
			continue
		}
		if star, ok := route.Match(rest); ok && fits(route) {
			return Target{v.Namespace(), m, route, star}, true
		}
	}
	return t, false
}

// NoRoute tells why Resolve finds nothing. Within a version 1 KV mount the error is always
// Unimplemented, which is how released SDKs detect such a mount.
func (s *Router) NoRoute(v *state.View, verb engine.Verb, path string) error {
	m, rest := s.Of(v, path)
	if m != nil {
		if at, ok := unversioned(m, verb, rest); ok {
			return fault.New(fault.Unimplemented, "this mount stores unversioned secrets; use 'conclave %s %s'", verb,
				advice.Quote(strings.TrimSuffix(strings.TrimSuffix(path, rest)+at, "/")))
		}
		var verbs []string
		for i := range m.Engine.Routes {
			r := &m.Engine.Routes[i]
			if _, ok := r.Match(rest); ok && r.Verb != verb && !slices.Contains(verbs, string(r.Verb)) {
				verbs = append(verbs, string(r.Verb))
			}
		}
		// A missing directory, such as mfa/method/duo, can look like the name of an item.
		if len(verbs) > 0 && (verb != engine.List || missing(m, rest, path) == nil) {
			return fault.New(fault.Unimplemented, "unsupported operation: %s does not support %s; supported operations: %s", path, verb, strings.Join(verbs, ", "))
		}
	}
	if err := missing(m, rest, path); err != nil {
		return fault.From(err).WithCode(fault.NoRoute, "path", path)
	}
	notFound := func(format string, args ...any) error {
		return fault.New(fault.NotFound, format, args...).WithCode(fault.NoRoute, "path", path)
	}
	if at := s.Misplaced(v, path); at != "" {
		return notFound("unsupported path %s: secrets of this mount are at %s; 'conclave kv' adds data/ automatically", path, at)
	}
	if m != nil {
		return notFound("unsupported path %s: the mount %q has no %s endpoint there",
			path, strings.TrimSuffix(strings.TrimSuffix(path, rest), "/")+"/", verb)
	}
	if method, ok := strings.CutPrefix(path, Auth); ok {
		name, _, _ := strings.Cut(method, "/")
		return notFound("no auth method is enabled at %q (%s %s); run 'conclave auth list'", Auth+name+"/", verb, path)
	}
	next := "run 'conclave mount list'"
	if m := s.behindKind(v, path); m != "" {
		next = "with 'conclave kv', select the namespace with --namespace, and start the path with " + m
	}
	first, _, _ := strings.Cut(path, "/")
	return notFound("no secrets engine is mounted at %q (%s %s); %s", first+"/", verb, path, next)
}

// unversioned returns where in a mount the secrets are that a call about versioned ones means, if
// the mount keeps them without versions.
func unversioned(m *Mount, verb engine.Verb, rest string) (at string, ok bool) {
	kind, at, _ := strings.Cut(rest, "/")
	if kind != "data" && (kind != "metadata" || verb != engine.List) {
		return "", false
	}
	return at, slices.ContainsFunc(m.Engine.Routes, func(r engine.Route) bool { return r.Pattern == "*" && r.Verb == verb })
}

// behindKind returns the mount in a path such as data/secret/app, which clients of versioned
// secrets make of team/secret/app if they take the namespace for the mount. Otherwise it returns
// nothing.
func (s *Router) behindKind(v *state.View, path string) string {
	kind, rest, _ := strings.Cut(path, "/")
	m, in := s.Of(v, rest)
	if v.Namespace() == "" || m == nil || !slices.ContainsFunc(m.Engine.Routes, func(r engine.Route) bool { return r.Pattern == kind+"/*" }) {
		return ""
	}
	return strings.TrimSuffix(strings.TrimSuffix(rest, in), "/")
}

// Misplaced returns where the secrets are that a path seems to mean, if it lacks the data/ behind
// the mount. Otherwise it returns nothing.
func (s *Router) Misplaced(v *state.View, path string) string {
	m, rest := s.Of(v, path)
	first, _, _ := strings.Cut(rest, "/")
	if m == nil || first == "" || strings.ContainsAny(first, "*+{") {
		return ""
	}
	versioned := false
	for i := range m.Engine.Routes {
		kind, _, _ := strings.Cut(m.Engine.Routes[i].Pattern, "/")
		if kind == first {
			return ""
		}
		versioned = versioned || m.Engine.Routes[i].Pattern == "data/*"
	}
	if !versioned {
		return ""
	}
	return strings.TrimSuffix(path, rest) + "data/" + rest
}

// Of finds the mount that a path lies in, and the path there. It returns nil without one.
func (s *Router) Of(v *state.View, path string) (*Mount, string) {
	table, err := s.Table(v)
	if err != nil {
		return nil, ""
	}
	for i := 0; i <= len(path); i++ {
		if i < len(path) && path[i] != '/' {
			continue
		}
		m := s.BuiltIn[path[:i]]
		if m == nil {
			m = table.ByPath[path[:i]]
		}
		if m != nil {
			return m, strings.TrimPrefix(path[i:], "/")
		}
	}
	return nil, ""
}

// Table returns the mounts of a namespace.
func (s *Router) Table(v *state.View) (*Table, error) {
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.RevisionOf(TablePath)}
	if t, ok := s.tables.Get(v.Key(TablePath), at); ok {
		return t, nil
	}
	record, err := state.Read(v.Begin(false), TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	t := &Table{Record: record, ByPath: map[string]*Mount{}}
	for _, e := range record.Entries {
		if m := s.mounted(v, e); m != nil {
			t.ByPath[e.Mount.Path] = m
		}
	}
	for _, e := range record.Removed {
		if m := s.mounted(v, e); m != nil {
			t.Removed = append(t.Removed, m)
		}
	}
	s.tables.Put(v.Key(TablePath), at, t)
	return t, nil
}

// mounted is the mount of an entry, nil if this version knows nothing of its type.
func (s *Router) mounted(v *state.View, e *peerv1.MountTable_Entry) *Mount {
	kinds, method := s.Engines, strings.HasPrefix(e.Mount.Path, Auth)
	if method {
		kinds = s.Methods
	}
	eng := kinds[e.Mount.Type]
	if eng == nil {
		return nil
	}
	var directory func(engine.Tx, string) engine.Directory
	if s.DirectoryLabels != nil {
		directory = func(tx engine.Tx, path string) engine.Directory {
			return s.DirectoryLabels(state.Whole(tx).View, e.Mount.Path, path)
		}
	}
	m := &Mount{
		UsualTTL: time.Duration(EffectiveDefault(e.Mount.Config)) * time.Second,
		MaxTTL:   time.Duration(EffectiveMax(e.Mount.Config)) * time.Second,
		Engine:   eng, Prefix: e.Id + "/", Method: method, Accessor: AccessorOf(e), Config: e.Config,
		Options: engine.Options{
			RequiredMetadata: e.Mount.RequiredMetadata, Labels: e.Mount.Labels, Tenant: v.Namespace() != "", Directory: directory, References: s.References,
			DefaultTTL: time.Duration(EffectiveDefault(e.Mount.Config)) * time.Second, MaxTTL: time.Duration(EffectiveMax(e.Mount.Config)) * time.Second,
		},
	}
	if method {
		m.Options.MaxTTL = time.Duration(EffectiveMax(e.Config)) * time.Second
	}
	if method && s.VerifyWorkload != nil {
		m.Options.VerifyWorkload = func(ctx context.Context, call *engine.Call, role string, claims map[string]any) (func() error, error) {
			return s.VerifyWorkload(ctx, call, e.Mount.Path+"/"+role, claims)
		}
	}
	if m.Options.Trust = (trust{s}); m.Authority() != nil {
		m.Options.RevocationHold = m.revocationHold
	}
	if x509Of(m) != nil {
		m.Options.Siblings = siblings{s, m.Prefix}
	}
	if m.Options.Restored = e.Restored; s.Attest != nil {
		m.Options.Attest = s.Attest(e.Mount.Path)
	}
	if s.Tokens != nil {
		m.Options.Tokens = s.Tokens(m)
	}
	return m
}

// ByAccessor finds an auth method by its accessor, nil when there is none.
func (s *Router) ByAccessor(v *state.View, accessor string) (*peerv1.MountTable_Entry, *Mount) {
	if tokens := s.BuiltIn[Tokens]; accessor == tokens.Accessor {
		return &peerv1.MountTable_Entry{Mount: &conclavev1.Mount{Path: Tokens, Type: tokens.Engine.Type}}, tokens
	}
	table, err := s.Table(v)
	if err != nil {
		return nil, nil
	}
	for _, e := range table.Record.Entries {
		if m := table.ByPath[e.Mount.Path]; m != nil && m.Accessor == accessor && strings.HasPrefix(e.Mount.Path, Auth) {
			return e, m
		}
	}
	return nil, nil
}
