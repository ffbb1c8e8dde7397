package mount

import (
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// MayBeReadOnly reports whether a path could belong to a read-only write in any namespace and
// mount. It spares other writes the cost of being routed twice.
func (s *Router) MayBeReadOnly(path string) bool {
	s.indexed.Do(s.indexReadOnly)
	for segment := range strings.SplitSeq(path, "/") {
		if s.readOnly[segment] {
			return true
		}
	}
	return s.readOnly["+"] || s.readOnly["*"]
}

func (s *Router) indexReadOnly() {
	s.readOnly = map[string]bool{}
	add := func(e *engine.Engine) {
		for i := range e.Routes {
			if first, _, _ := strings.Cut(e.Routes[i].Pattern, "/"); e.Routes[i].ReadOnly {
				s.readOnly[first] = true
			}
		}
	}
	for _, m := range s.BuiltIn {
		add(m.Engine)
	}
	for _, kinds := range []map[string]*engine.Engine{s.Engines, s.Methods} {
		for _, e := range kinds {
			add(e)
		}
	}
}
