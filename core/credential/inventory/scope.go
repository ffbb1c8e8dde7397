package inventory

import (
	"fmt"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// Scope is what a listing or a report covers.
type Scope struct {
	Spaces []Space
	// NotCovered says what is left out, as far as the caller may know of it.
	NotCovered []string
}

// maxNamed is how many namespaces a sentence names.
const maxNamed = 10

// ScopeOf returns the namespace of a view, and with recursive all namespaces in it.
func (s *Store) ScopeOf(v *state.View, w *Viewer, recursive bool) (*Scope, error) {
	scope := &Scope{Spaces: []Space{{View: v}}}
	var children, closed []string
	for i := 0; i < len(scope.Spaces); i++ {
		in := scope.Spaces[i]
		scope.NotCovered = append(scope.NotCovered, s.notCovered(in, w)...)
		for record := range in.Scan(state.NamespacesPrefix, "") {
			path := in.Prefix + strings.TrimPrefix(record, state.NamespacesPrefix)
			if !w.reaches(path) {
				continue
			}
			if !recursive {
				children = append(children, path)
				continue
			}
			r, err := state.Read(in.Begin(false), record, new(peerv1.NamespaceRecord))
			if err != nil {
				return nil, err
			}
			if at, err := state.Within(v, path); err != nil || at.Closed != nil {
				closed = append(closed, path)
			} else if child, open := v.In(r.Id); open {
				scope.Spaces = append(scope.Spaces, Space{child, path + "/"})
			}
		}
	}
	if len(children) > 0 {
		scope.NotCovered = append(scope.NotCovered, "Child namespaces are included only with --recursive: "+some(children)+".")
	}
	if len(closed) > 0 {
		scope.NotCovered = append(scope.NotCovered, "These namespaces are sealed, locked or being deleted: "+some(closed)+".")
	}
	return scope, nil
}

// Unreadable notes a credential whose record cannot be read.
func (scope *Scope) Unreadable(l Listed) {
	scope.NotCovered = append(scope.NotCovered, fmt.Sprintf("The record of %q cannot be read.", l.FullPath()))
}

func some(names []string) string {
	if len(names) <= maxNamed {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamed], ", "), len(names)-maxNamed)
}
