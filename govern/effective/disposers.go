package effective

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// disposer can move or delete what contains a secret.
type disposer struct {
	escalation
	access kinds
}

// builtInRoutes yields the routes that a namespace has outside of its own mounts, each with the
// path of its mount.
func (in *Space) builtInRoutes(mounts *mount.Router) iter.Seq2[string, *engine.Route] {
	return func(yield func(string, *engine.Route) bool) {
		for _, at := range slices.Sorted(maps.Keys(mounts.BuiltIn)) {
			routes := mounts.BuiltIn[at].Engine.Routes
			for i := range routes {
				if (!routes[i].RootNamespace || in.Namespace() == "") && !yield(at, &routes[i]) {
					return
				}
			}
		}
	}
}

// pathsOf returns the paths at which a route takes a name, including Vault's.
func pathsOf(r *engine.Route, name string) []string {
	paths := []string{r.Path(name)}
	for _, other := range r.Vault.Also {
		if strings.Contains(other.Pattern, "*") {
			paths = append(paths, strings.Replace(other.Pattern, "*", name, 1))
		}
	}
	return paths
}

// addDisposers finds the callers of the routes that destroy or relocate whole mounts and child
// namespaces. An open route needs access to the secret itself.
func (e *escalator) addDisposers() {
	for at, r := range e.in.builtInRoutes(e.store.Mounts) {
		if r.Open || r.Impact.Subjects == nil || !r.Impact.Action.Has(impact.Destroy|impact.Relocate) {
			continue
		}
		sample, _ := r.Impact.Subjects(&engine.Call{Path: each, Tx: e.in.Begin(false).Below("")}, r.Input())
		if !slices.ContainsFunc(sample, func(s engine.Subject) bool { return s.Namespace }) {
			for path, m := range e.in.sortedMounts {
				if m.Secrets() {
					e.in.addDisposers(m, e.disposersOf(at, r, "mount", path))
				}
			}
			continue
		}
		for _, child := range e.Spaces {
			if child.parent == e.in && r.Impact.Action.Has(impact.Destroy) {
				child.addDisposers(nil, e.disposersOf(at, r, "namespace", strings.TrimSuffix(child.Prefix[len(e.in.Prefix):], "/")))
			}
		}
	}
}

func (e *escalator) disposersOf(at string, r *engine.Route, kind, name string) (all []disposer) {
	how, access := "can move the ", read|use|change // to a path that their policies allow
	if r.Impact.Action.Has(impact.Destroy) {
		how, access = "can delete the ", change
	}
	for _, path := range pathsOf(r, name) {
		for found := range e.wielders(power{path: at + "/" + path, sudo: r.Sudo, deletes: r.Verb == engine.Delete}) {
			all = append(all, disposer{escalation{found.by, how + kind + " with " + found.how}, access})
		}
	}
	return all
}

func (in *Space) addDisposers(m *mount.Mount, more []disposer) {
	if in.disposers == nil {
		in.disposers = map[*mount.Mount][]disposer{}
	}
	in.disposers[m] = append(in.disposers[m], more...)
}
