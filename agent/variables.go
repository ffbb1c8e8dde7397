package agent

import (
	"fmt"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/internal/dotenv"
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

// selection returns the fields that the program gets from a path; without only, it gets all.
func (o *Options) selection(path string) (only, except []string) {
	for _, m := range o.Mappings {
		if m.Path == path {
			only = append(only, m.Field)
		}
	}
	if slices.Contains(o.Paths, path) || slices.Contains(only, "") {
		only = nil
	}
	return only, slices.Sorted(maps.Keys(o.overridesOf(path)))
}

// render computes the variables or files of Run.
func (o *Options) render(v view) *rendering {
	r, contents := newRendering(), map[string]content{}
	r.wanted = o.Only
	lookUp := r.recording(v)
	for _, path := range o.paths() { // a missing one keeps all roles from issuing
		lookUp(literal(path))
	}
	for _, path := range o.paths() {
		input := lookUp(literal(path))
		if input == nil {
			continue
		}
		contents[path] = input.content
		only, _ := o.selection(path)
		if only != nil && !slices.ContainsFunc(only, func(field string) bool { return !input.content.hasLiteral(field) }) {
			continue
		}
		c, err := r.resolve(input.content, o.overridesOf(path), only, lookUp)
		if err == nil && len(o.Only) > 0 {
			c.fields, err = selectFields(c.fields, o.Only)
		}
		contents[path] = c
		if err != nil && r.err == nil {
			r.err = fmt.Errorf("%s: %w", path, err)
		}
	}
	for _, c := range o.Certificates {
		if input := lookUp(c.query()); input != nil {
			contents[nameOf(c.query())] = input.content
		}
	}
	if len(r.missing) > 0 {
		r.err = nil
	} else if r.err == nil {
		if r.paths, r.err = o.fileVariables(contents); r.err == nil {
			r.files, r.err = o.values(contents, r.paths)
		}
	}
	return r
}

func selectFields(fields map[string]string, patterns []string) (map[string]string, error) {
	names, err := dotenv.Select(slices.Sorted(maps.Keys(fields)), patterns)
	selected := map[string]string{}
	for _, name := range names {
		selected[name] = fields[name]
	}
	return selected, err
}

// maxFileName leaves room for the suffix of a file that is being written.
const maxFileName = 255 - len(".new")

// values are those that the program is to have, if it can have them.
func (o *Options) values(contents map[string]content, paths map[string]string) (map[string]string, error) {
	values, err := o.variables(contents, paths)
	if err != nil {
		return nil, err
	}
	for _, c := range o.Certificates {
		for name, text := range contents[nameOf(c.query())].certificateFiles(c.Name) {
			if _, twice := values[name]; twice {
				return nil, fmt.Errorf("the file %s would be written twice: rename the certificate %s", name, c.Name)
			}
			values[name] = text
		}
	}
	for name := range values {
		if o.Files != "" && len(name) > maxFileName {
			return nil, fmt.Errorf("the name %.40s... is too long for a file: rename the field with --map", name)
		}
	}
	return values, nil
}
