package mount

import (
	"iter"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// Subject is a credential, directory, mount or namespace that a request affects.
type Subject struct {
	// View is of the namespace that contains it.
	View *state.View
	// Mount is a secrets engine, or nil for the child namespace with the Name.
	Mount *Mount
	Name  string
	// Tree includes everything below Name. Only limits that to credentials with some labels.
	Tree   bool
	Action impact.Action
	Only   *engine.Labels
	// ByService is that of engine.Subject.
	ByService bool
	// Route is set if the request is one to the mount itself.
	Route *engine.Route
	// Saved is set for a secret in a snapshot: the labels that it has there.
	Saved *engine.Labels
	// Namespaces are set for a namespace's tree: its ID, and if it is sealed, those inside it.
	Namespaces []string
}

// AppendSubjects appends what the route of a secrets engine declares for any input.
func (t Target) AppendSubjects(all []Subject, v *state.View) []Subject {
	if t.Mount == nil || !t.Mount.Secrets() {
		return all
	}
	declared := &t.Route.Impact
	s := Subject{View: v, Mount: t.Mount, Action: declared.Action, Route: t.Route, Tree: declared.WholeMount}
	if s.Tree || len(declared.Names) == 0 {
		return append(all, s)
	}
	for _, template := range declared.Names {
		s.Name = t.Route.Name(template, t.Rest)
		all = append(all, s)
	}
	return all
}

// Credentials yields the names in a mount's tree that can have labels: its credentials, its roles,
// and the paths at which those issue accounts.
func (s *Subject) Credentials() iter.Seq[string] {
	return func(yield func(string) bool) {
		c, tx := s.Mount.Engine.Credentials, s.View.Begin(false).Below(s.Mount.Prefix)
		visit := func(name string) bool { return s.Name != "" && !strings.HasPrefix(name, s.Name+"/") || yield(name) }
		if c != nil && c.Scan != nil {
			for name := range c.Scan(tx, s.Name) {
				if s.Name != "" && name >= s.Name+"0" { // "0" follows "/"
					break
				}
				if !visit(name) {
					return
				}
			}
		}
		if c == nil || c.RolePrefix == "" {
			return
		}
		for role := range tx.Scan(c.RolePrefix, "") {
			g, _ := s.Mount.Engine.Grants(tx, role) // the role itself is evaluated anyway
			if !visit(role) || slices.ContainsFunc(g.Read, func(p engine.Permission) bool { return !visit(p.Path) }) {
				return
			}
		}
	}
}

// IsKV reports whether a mount only stores values under names that callers choose.
func (m *Mount) IsKV() bool { return m.Engine.Type == "kv" || m.Engine.Type == plain }

// Saved returns a mount as a snapshot has it, or nil if its type is unknown.
func (s *Router) Saved(v *state.View, e *peerv1.MountTable_Entry) *Mount { return s.mounted(v, e) }

// Register sets the built-in mounts. It panics if any engine is invalid.
func (s *Router) Register(builtIn map[string]*Mount) {
	all := slices.Concat(s.Kinds.Engines, s.Kinds.Methods)
	for _, m := range builtIn {
		all = append(all, *m.Engine)
	}
	for _, e := range all {
		if err := e.Validate(); err != nil {
			panic(e.Type + ": " + err.Error())
		}
	}
	s.BuiltIn = builtIn
}
