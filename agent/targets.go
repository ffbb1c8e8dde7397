package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"
)

// paths returns those that Run reads directly, in order.
func (o *Options) paths() []string {
	paths := slices.Clone(o.Paths)
	for _, m := range o.Mappings {
		paths = append(paths, m.Path)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

func (o *Options) overridesOf(path string) map[string]string {
	if slices.Contains(o.Paths, path) {
		return o.Overrides
	}
	return nil
}

// resolves is false if the program gets only literal fields of a path.
func (o *Options) resolves(path string, c content) bool {
	return slices.Contains(o.Paths, path) || slices.ContainsFunc(o.Mappings, func(m Mapping) bool { return m.Path == path && !c.hasLiteral(m.Field) })
}

// resolve returns the contents that the program's values come from, with resolved references.
func (o *Options) resolve(contents map[string]content) (used map[string]content, err error) {
	used = map[string]content{}
	for _, c := range o.Certificates {
		used[c.source()] = contents[c.source()]
	}
	for _, path := range o.paths() {
		c := contents[path]
		if used[path] = c; !o.resolves(path, c) {
			continue
		}
		if used[path], err = c.resolve(o.overridesOf(path), contents); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		for t := range c.targets(o.overridesOf(path)) {
			if _, known := used[t.String()]; !known {
				used[t.String()] = contents[t.String()]
			}
		}
	}
	return used, nil
}

// followTargets follows what the usable and the newest version of each path refer to. A target
// that is also read directly has one follower, so that its fields agree.
func (a *agent) followTargets(ctx context.Context) {
	paths := a.paths()
	a.referrers = map[string]string{}
	for _, path := range paths {
		for _, c := range []content{a.contents[path], a.unusable[path].content} {
			for t, variable := range c.targets(a.overridesOf(path)) {
				if a.resolves(path, c) {
					a.referrers[t.String()] = variable
				}
			}
		}
	}
	maps.DeleteFunc(a.referrers, func(path, _ string) bool { return slices.Contains(paths, path) })
	for _, path := range a.targets.update(ctx, &a.feed, a.referrers) {
		delete(a.contents, path)
		delete(a.unusable, path)
		delete(a.leases, path)
	}
}

// failure says what the error of a report is about.
func (a *agent) failure(r report) error {
	return referredBy(a.referrers[r.path], fmt.Errorf("%s: %w", r.path, r.err))
}
