package agent

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"path"
	"slices"

	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

// errUnread is no problem of its own: the target's subscription reports a value or the reason.
var errUnread = errors.New("it has not been read yet")

// targets yields the secrets that the content refers to, each with a variable.
func (c content) targets(overrides map[string]string) iter.Seq2[client.ReferenceTarget, string] {
	if c.secret == nil {
		return func(func(client.ReferenceTarget, string) bool) {}
	}
	return c.secret.Targets(overrides)
}

func (c content) asTarget() client.TargetContent {
	t := client.TargetContent{Fields: c.fields}
	if c.secret != nil {
		t.Owner, t.Environment = c.secret.Metadata.Owner, c.secret.Metadata.Environment
	}
	return t
}

// hasLiteral reports whether a field can be delivered without any target.
func (c content) hasLiteral(field string) bool {
	_, has := c.fields[field]
	return has && field != "" && !c.isPreview() // its parent says which variables are files
}

// literal returns the query for MOUNT/NAME. A team can be named "data".
func literal(path string) render.Query { return render.Query{Verb: "read", Path: path, Literal: true} }

// merge adds the other layers of an environment. Each set becomes an input, like a target.
func (r *rendering) merge(c content, overrides map[string]string, lookUp view) (content, error) {
	if c.secret == nil {
		return c, nil
	}
	parent, err := r.parentOf(c, lookUp)
	if err != nil {
		return c, err
	}
	s, err := c.secret.Merge(parent, overrides, func(t client.ReferenceTarget) (*client.Secret, error) {
		q := literal(t.String())
		r.referrers[q] = "the shared set " + path.Dir(path.Dir(t.Path))
		switch set := lookUp(q); {
		case set == nil:
			return nil, errUnread
		case set.content.secret == nil:
			return nil, errNoVariables
		default:
			return set.content.secret, nil
		}
	})
	if err != nil || s == c.secret {
		return c, err
	}
	merged := contentOf(s)
	merged.at = c.at
	return merged, nil
}

// withUnwanted adds an empty override for each reference that no pattern selects, so that its
// targets are not read and its roles issue nothing.
func (c content) withUnwanted(overrides map[string]string, patterns []string) map[string]string {
	if len(patterns) == 0 || c.secret == nil {
		return overrides
	}
	all := map[string]string{}
	for name := range c.secret.References() {
		if !dotenv.MatchesAny(patterns, name) {
			all[name] = ""
		}
	}
	for _, x := range c.secret.Response().References {
		for _, p := range x.Parts {
			if p.Path == "" && dotenv.MatchesAny(patterns, x.Name) { // it must fail, and not become empty
				delete(all, p.Field)
			}
		}
	}
	maps.Copy(all, overrides)
	return all
}

// resolve returns the content with references and overrides as fields. Its targets become inputs.
// Roles issue credentials for the variables in only, or for all if it is empty.
func (r *rendering) resolve(c content, overrides map[string]string, only []string, lookUp view) (content, error) {
	c, err := r.merge(c, overrides, lookUp)
	if err != nil {
		return c, err
	}
	overrides = c.withUnwanted(overrides, r.wanted)
	for t, variable := range c.targets(overrides) {
		r.referrers[literal(t.String())] = variable
		lookUp(literal(t.String()))
	}
	if c.secret == nil {
		if c.fields = maps.Clone(c.fields); c.fields != nil {
			maps.Copy(c.fields, overrides)
		}
		return c, nil
	}
	if files := c.fileFields(); r.rejectFiles && len(files) > 0 {
		return c, fmt.Errorf("%s: %w", files[0], ErrFileVariable)
	}
	selected := func(variable string) bool {
		_, overridden := overrides[variable]
		return !overridden && (len(only) == 0 || slices.Contains(only, variable))
	}
	read := func(t client.ReferenceTarget) (client.TargetContent, error) {
		target := lookUp(literal(t.String()))
		if target == nil {
			return client.TargetContent{}, errUnread
		}
		return target.content.asTarget(), nil
	}
	s, err := r.resolveRoles(c.secret, selected, lookUp, func(s *client.Secret) (*client.Secret, error) { return s.Resolved(overrides, read) })
	if err != nil || s == c.secret {
		return c, err
	}
	resolved := contentOf(s)
	resolved.at = c.at
	return resolved, nil
}
