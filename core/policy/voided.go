package policy

import (
	"slices"
	"strings"
	"time"
)

// Relayout is a change by which the path MOUNT/NAME of each secret becomes MOUNT/KIND/NAME.
type Relayout struct {
	// Mount is relative to the namespace of the policy.
	Mount string
	Kinds []string
	// Stores reports whether the name of some secret has a prefix.
	Stores func(prefix string) bool
}

// Lacks returns the paths that the policy needs rules for, so that its denies and control groups
// survive the change.
func (p *Policy) Lacks(change Relayout, now time.Time) (paths []string) {
	restricting := slices.DeleteFunc(slices.Clone(p.Rules), func(r *Rule) bool {
		return !r.holds(now) || r.Capabilities&Deny == 0 && !r.Controlled()
	})
	for _, r := range restricting {
		head, name, inside := change.split(r)
		if !inside || change.anticipates(name) {
			continue
		}
		for _, kind := range change.Kinds {
			path := head + "/" + kind + "/" + name
			kept := slices.ContainsFunc(restricting, func(o *Rule) bool {
				asStrict := o.spans(r) && (o.Capabilities&Deny != 0 || r.Capabilities&Deny == 0)
				return asStrict && (strings.TrimPrefix(o.Path, "/") == path || o.includes(change.Mount+"/"+kind+"/", name))
			})
			if !kept && !slices.Contains(paths, path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// split divides a rule's path behind the mount. It reports false for a rule that matches nothing in
// the mount, or everything.
func (c Relayout) split(r *Rule) (head, name string, inside bool) {
	mount, segments := strings.Split(c.Mount, "/"), strings.Split(strings.TrimPrefix(r.Path, "/"), "/")
	if len(segments) <= len(mount) {
		return "", "", false
	}
	for i, want := range mount {
		before, _, templated := strings.Cut(segments[i], "{{")
		matches := segments[i] == want || segments[i] == "+" || templated && strings.HasPrefix(want, before)
		if !matches {
			return "", "", false
		}
	}
	name = strings.Join(segments[len(mount):], "/")
	return strings.Join(segments[:len(mount)], "/"), name, name != "*"
}

// anticipates reports whether a rule was written for the new paths, and protects no secret now.
func (c Relayout) anticipates(name string) bool {
	kind, _, _ := strings.Cut(name, "/")
	if end := strings.IndexAny(name, "+*{"); end >= 0 {
		name = name[:end]
	}
	return slices.Contains(c.Kinds, kind) && !c.Stores(name)
}

// includes reports whether the rule names a directory, and matches all that a pattern matches in
// it. A rule with a wildcard before that, such as "old/+/prod/*", would yield to one for "old/*".
func (r *Rule) includes(directory, name string) bool {
	t, err := compile(directory + name)
	if err != nil || r.template.parts != nil || !strings.HasPrefix(r.template.fixed.path, directory) {
		return false
	}
	return r.template.fixed.areas()[0].contains(t.widest().areas()[0])
}
