package guard

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Effects are those of one request.
type Effects struct {
	Subjects []mount.Subject
	Access   impact.Access
	Implied  []engine.ImpliedRequest
}

// EffectsOf applies the declaration of a route to a request. It appends the subjects to a buffer.
func (g *Guard) EffectsOf(buffer []mount.Subject, v *state.View, t mount.Target, call *engine.Call, input proto.Message) (e Effects, err error) {
	declared := &t.Route.Impact
	e = Effects{Subjects: t.AppendSubjects(buffer, v), Access: declared.Access}
	if declared.Narrow != nil {
		e.Access = declared.Narrow(call, input)
	}
	var found []engine.Subject
	if declared.Subjects != nil {
		if found, err = declared.Subjects(call, input); err != nil {
			return e, err
		}
	}
	if !t.Mount.Secrets() {
		for _, template := range declared.Names {
			found = append(found, engine.Subject{Action: declared.Action, Path: t.Route.Name(template, t.Rest)})
		}
	}
	for _, s := range found {
		switch e.Implied = append(e.Implied, s.Implies...); {
		case s.Action&^declared.Action != 0:
			err = fault.New(fault.Internal, "the route does not declare the action %s", s.Action)
		case t.Mount.Secrets():
			e.Subjects = append(e.Subjects, mount.Subject{View: v, Mount: t.Mount, Route: t.Route, Name: s.Path, Tree: s.Tree, Action: s.Action})
		case s.Namespace:
			err = g.addNamespace(&e, v, s)
		default:
			err = g.addPath(&e, v, s)
		}
		if err != nil {
			return e, err
		}
	}
	return e, nil
}

func (g *Guard) addPath(e *Effects, v *state.View, s engine.Subject) error {
	add := func(m *mount.Mount, name string) {
		x := mount.Subject{View: v, Mount: m, Name: name, Tree: s.Tree, Action: s.Action, ByService: s.ByService}
		if s.Only != (engine.Labels{}) {
			x.Only = &s.Only
		}
		if m != nil && m.Secrets() {
			e.Subjects = append(e.Subjects, x)
		}
	}
	if m, name := g.Mounts.Of(v, s.Path); m != nil || !s.Tree {
		add(m, name)
		return nil
	}
	table, err := g.Mounts.Table(v)
	if err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(table.ByPath)) {
		if cutoff.Under(path, s.Path) {
			add(table.ByPath[path], "")
		}
	}
	return nil
}

// addNamespace adds a child namespace, and for a tree, all mounts and namespaces inside it.
func (g *Guard) addNamespace(e *Effects, v *state.View, s engine.Subject) error {
	record, err := state.Read(v.Begin(false), state.NamespacesPrefix+s.Path, new(peerv1.NamespaceRecord))
	if err != nil || record.Id == "" {
		return err
	}
	x := mount.Subject{View: v, Name: s.Path, Action: s.Action}
	child, open := v.In(record.Id)
	if s.Tree {
		x.Namespaces = []string{record.Id}
		if seal := v.Index(state.SealsPrefix + record.Id); seal != nil && !open {
			x.Namespaces = append(x.Namespaces, strings.Fields(seal.Description)...)
		}
	}
	if e.Subjects = append(e.Subjects, x); !s.Tree || !open {
		return nil
	}
	for path := range child.Scan(state.NamespacesPrefix, "") {
		s.Path = strings.TrimPrefix(path, state.NamespacesPrefix)
		if err := g.addNamespace(e, child, s); err != nil {
			return err
		}
	}
	return g.addPath(e, child, engine.Subject{Action: s.Action, Tree: true})
}
