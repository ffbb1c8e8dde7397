package agent

import (
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/agent/internal/render"
)

// view returns the report to use for a query, or nil if there is none.
type view func(render.Query) *report

// rendering is the result of computing files or variables from a view.
type rendering struct {
	inputs map[render.Query]*report
	// missing are the queries without a report, in order. Only the first is certainly needed: a
	// template took its further turns without that response.
	missing []render.Query
	files   map[string]string
	err     error
	// referrers has a variable for each input that is the target of a reference.
	referrers map[render.Query]string
	// paths has the variables of Run that are paths, each with the name of its contents in files.
	paths map[string]string

	roles       roleUse
	rejectFiles bool
	// wanted is Options.Only.
	wanted []string
}

// roleUse says what a rendering does with references to roles that issue credentials.
type roleUse int

const (
	requestRoles roleUse = iota
	rejectRoles
	blankRoles // their fields are empty
)

func newRendering() *rendering {
	return &rendering{inputs: map[render.Query]*report{}, referrers: map[render.Query]string{}}
}

// recording returns a view that makes each query an input.
func (r *rendering) recording(v view) view {
	return func(q render.Query) *report {
		if _, known := r.inputs[q]; !known {
			if r.inputs[q] = v(q); r.inputs[q] == nil {
				r.missing = append(r.missing, q)
			}
		}
		return r.inputs[q]
	}
}

func (r *rendering) complete() bool { return r.err == nil && len(r.missing) == 0 }

// needs returns the queries that the rendering cannot do without.
func (r *rendering) needs() []render.Query {
	needs := slices.Collect(maps.Keys(r.inputs))
	return slices.DeleteFunc(needs, func(q render.Query) bool { return r.inputs[q] == nil && q != r.missing[0] })
}

func (r *rendering) appliesTo(v view) bool {
	for q, input := range r.inputs {
		if v(q) != input {
			return false
		}
	}
	return true
}
