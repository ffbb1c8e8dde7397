package variables

import (
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// referrer is an app, with its variables that refer to one secret.
type referrer struct {
	config    reference.Place
	variables []*conclavev1.Dependent
}

// referrers opens only the configs of the secret's team and environment, and authorizes nothing.
func (q *Query) referrers(target reference.Place) (all []referrer, err error) {
	prefix, _, _ := strings.Cut(target.Path, "/")
	if target.Static {
		prefix, _, _ = strings.Cut(path.Base(target.Path), ".")
	}
	part := &conclavev1.ReferencePart{Mount: target.Mount, Path: target.Path, Static: target.Static, Kind: target.Kind, SharedSet: q.isSet(target)}
	configs := map[reference.Place]reference.Content{}
	// Where a value comes from depends only on the configs.
	read := func(p reference.Place) (content reference.Content, err error) {
		content, known := configs[p]
		if !known && !p.Static && path.Base(p.Path) == reference.Config {
			if content, err = q.outline(p); err == nil {
				configs[p] = content
			}
		}
		return content, err
	}
	for record := range q.Tx.View.Scan(AppsPrefix+prefix, "") {
		config, exists := ConfigOf(q.Tx.View, record[len(AppsPrefix):])
		if !exists || config != target && reference.ScopeOf(config.Path).Check(part) != nil {
			continue
		}
		content, err := read(config)
		if err != nil && !fault.Is(err, fault.NotFound) {
			return nil, err
		}
		if r := referrerOf(config, content, target, read); len(r.variables) > 0 {
			all = append(all, r)
		}
	}
	return all, nil
}

func (q *Query) isSet(p reference.Place) bool { return IsSet(q.Tx.View, AppOf(q.Tx.View, p)) }

// outline is Open without the work of telling credentials from settings.
func (q *Query) outline(config reference.Place) (reference.Content, error) {
	out, _, err := q.fetch(config, 0)
	if err != nil {
		return reference.Content{}, err
	}
	stored := out.(*conclavev1.GetResponse)
	if len(stored.References) == 0 && !q.isSet(config) { // no reference can use its fields
		stored = &conclavev1.GetResponse{Metadata: stored.Metadata}
	}
	return reference.ContentOf(stored), nil
}

func referrerOf(config reference.Place, content reference.Content, target reference.Place, read func(reference.Place) (reference.Content, error)) referrer {
	r, app := referrer{config: config}, path.Dir(config.Path)
	add := func(variable, field string) {
		r.variables = append(r.variables, &conclavev1.Dependent{Service: path.Dir(app), Environment: path.Base(app), Variable: variable, Field: field})
	}
	for v := range reference.EnvironmentOf(config, reference.Layers{Service: content}, read).Variables() {
		sources, fields := v.Sources, []string{""}
		if v.Set == "" {
			sources = sources[1:]
		}
		for _, s := range sources {
			if s.Mount == target.Mount && s.Path == target.Path && !slices.Contains(fields, s.Field) {
				fields = append(fields, s.Field)
				add(v.Name, s.Field)
			}
		}
	}
	for _, x := range reference.Inclusions(content.References) {
		if len(r.variables) == 0 && reference.SetOf(x) == target { // it needs the set although it overrides all of it
			add(x.Name, "")
		}
	}
	return r
}

// Dependents returns the variables that refer to a field of a secret, or to any field for "". It
// only counts the environments that the caller cannot read. The secret need not exist.
func (q *Query) Dependents(p reference.Place, field string) (visible []*conclavev1.Dependent, hidden int, err error) {
	all, err := q.referrers(p)
	visible, hidden = q.disclose(all, func(_ reference.Place, d *conclavev1.Dependent) bool { return field == "" || d.Field == field })
	return visible, hidden, err
}

func (q *Query) disclose(all []referrer, selects func(config reference.Place, d *conclavev1.Dependent) bool) (visible []*conclavev1.Dependent, hidden int) {
	for _, r := range all {
		switch selected := slices.DeleteFunc(r.variables, func(d *conclavev1.Dependent) bool { return !selects(r.config, d) }); {
		case len(selected) == 0:
		case q.MayRead(r.config) == nil:
			visible = append(visible, selected...)
		default:
			hidden++
		}
	}
	return visible, hidden
}
