package sink

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
)

const (
	maxRules     = 50
	maxRuleBytes = 512
)

// attribute is something of a record that a rule can match.
type attribute struct {
	of func(*audit.Record) string
	// values are all that it can have, if they are few.
	values string
}

var attributes = map[string]attribute{
	"kind":       {func(r *audit.Record) string { return r.Kind.String() }, "request response event relay-unknown"},
	"verb":       {func(r *audit.Record) string { return r.Verb }, "read list scan write patch delete"},
	"decision":   {func(r *audit.Record) string { return r.Decision }, "allowed denied limited"},
	"outcome":    {format.Outcome, "success failure unknown"},
	"path":       {of: func(r *audit.Record) string { return r.Path }},
	"namespace":  {of: func(r *audit.Record) string { return cmp.Or(r.Namespace, "/") }},
	"mount":      {of: func(r *audit.Record) string { return r.Mount }},
	"mount_type": {of: func(r *audit.Record) string { return r.MountType }},
	"identity":   {of: func(r *audit.Record) string { return r.Identity.Name }},
	"entity":     {of: func(r *audit.Record) string { return r.Entity }},
}

// condition is "KEY=PATTERN", and a rule matches if all of its conditions do.
type (
	condition struct {
		of func(*audit.Record) string
		// parts are the pattern, split at its stars.
		parts []string
	}
	rule   []condition
	filter struct{ include, exclude []rule }
)

func newFilter(include, exclude []string) (f filter, err error) {
	if len(include)+len(exclude) > maxRules {
		return f, invalid("a sink can have at most %d filter rules", maxRules)
	}
	for i, text := range slices.Concat(include, exclude) {
		r, err := parseRule(text)
		switch {
		case err != nil:
			return f, err
		case i < len(include):
			f.include = append(f.include, r)
		default:
			f.exclude = append(f.exclude, r)
		}
	}
	return f, nil
}

func parseRule(text string) (r rule, err error) {
	if len(text) > maxRuleBytes {
		return nil, invalid("a filter rule can have at most %d bytes", maxRuleBytes)
	}
	var keys []string
	for part := range strings.SplitSeq(text, ",") {
		key, pattern, _ := strings.Cut(part, "=")
		key, pattern = strings.TrimSpace(key), strings.TrimSpace(pattern)
		a, known := attributes[key]
		c := condition{a.of, strings.Split(pattern, "*")}
		switch {
		case !known || pattern == "":
			return nil, invalid("invalid filter rule %q: write KEY=PATTERN, or several separated by commas; valid keys: %s",
				text, strings.Join(slices.Sorted(maps.Keys(attributes)), ", "))
		case slices.Contains(keys, key):
			return nil, invalid("the filter rule %q has %s twice, and all of its conditions must match; write one rule for each value", text, key)
		case a.values != "" && !slices.ContainsFunc(strings.Fields(a.values), c.matches):
			return nil, invalid("the filter rule %q never matches; valid values of %s: %s", text, key, strings.ReplaceAll(a.values, " ", ", "))
		case key == "path" && strings.HasPrefix(pattern, "/"):
			return nil, invalid("the filter rule %q never matches; a path has no leading slash", text)
		case key == "mount" && !strings.HasSuffix(pattern, "/") && !strings.HasSuffix(pattern, "*"):
			c.parts[len(c.parts)-1] += "/"
		case key == "namespace" && pattern != "/":
			c.parts = strings.Split(strings.Trim(pattern, "/"), "*")
		}
		r, keys = append(r, c), append(keys, key)
	}
	return r, nil
}

func (c condition) matches(value string) bool {
	rest, ok := strings.CutPrefix(value, c.parts[0])
	if len(c.parts) == 1 {
		return ok && rest == ""
	}
	for _, part := range c.parts[1 : len(c.parts)-1] {
		if ok {
			_, rest, ok = strings.Cut(rest, part)
		}
	}
	return ok && strings.HasSuffix(rest, c.parts[len(c.parts)-1])
}

func (f *filter) isEmpty() bool { return len(f.include)+len(f.exclude) == 0 }

func (f *filter) passes(r *audit.Record) bool {
	matches := func(conditions rule) bool {
		return !slices.ContainsFunc(conditions, func(c condition) bool { return !c.matches(c.of(r)) })
	}
	return isProtected(r) || (len(f.include) == 0 || slices.ContainsFunc(f.include, matches)) && !slices.ContainsFunc(f.exclude, matches)
}

// isProtected reports whether a record is about the log itself: a checkpoint, a gap, a repair, or
// an attempt to change a sink. No filter drops it.
func isProtected(r *audit.Record) bool {
	if r.Kind == audit.Event {
		return strings.HasPrefix(r.Path, "sys/audit/") || r.Verb == "repair"
	}
	return !format.IsRead(r) && (strings.HasPrefix(r.Path, "sys/audit/") || strings.HasPrefix(r.Path, "sys/audit-sinks/"))
}
