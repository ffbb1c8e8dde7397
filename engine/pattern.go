package engine

import (
	"slices"
	"strings"
)

// parsePattern replaces the named parameters of a pattern by wildcards: "{role}" by "+", and
// "{path...}" by "*".
func parsePattern(template string) (pattern string, names []string) {
	segments := strings.Split(template, "/")
	for i, s := range segments {
		switch name := strings.Trim(s, "{}"); {
		case s == "+":
			names = append(names, "name")
		case s == "*":
			names = append(names, "path")
		case s != "{"+name+"}":
		case strings.HasSuffix(name, "..."):
			segments[i], names = "*", append(names, strings.TrimSuffix(name, "..."))
		default:
			segments[i], names = "+", append(names, name)
		}
	}
	return strings.Join(segments, "/"), names
}

// Template returns the pattern as documentation shows it, such as "issuer/{issuer}/sign/{role}".
func (r *Route) Template() string {
	segments, names := strings.Split(r.Pattern, "/"), r.Params
	for i, s := range segments {
		if (s == "+" || s == "*") && len(names) > 0 {
			segments[i], names = "{"+names[0]+"}", names[1:]
		}
	}
	return strings.Join(segments, "/")
}

// Match reports whether path belongs to the pattern. Rest is the part of the path from the first
// parameter to the last.
func (r *Route) Match(path string) (rest string, ok bool) {
	first := strings.IndexAny(r.Pattern, "*+")
	if first < 0 {
		return "", path == r.Pattern
	}
	last := strings.LastIndexAny(r.Pattern, "*+")
	before, wild, after := r.Pattern[:first], r.Pattern[first:last+1], r.Pattern[last+1:]
	rest, begins := strings.CutPrefix(path, before)
	if !begins {
		return "", wild == "*" && after == "" && path == strings.TrimSuffix(before, "/")
	}
	rest, ends := strings.CutSuffix(rest, after)
	return rest, ends && matchSegments(wild, rest)
}

func matchSegments(pattern, path string) bool {
	for pattern != "*" {
		want, patternRest, more := strings.Cut(pattern, "/")
		got, pathRest, longer := strings.Cut(path, "/")
		switch {
		case got == "" || want != "+" && want != got:
			return false
		case !more:
			return !longer
		}
		pattern, path = patternRest, pathRest
	}
	return true
}

// Path is the inverse of Match.
func (r *Route) Path(rest string) string {
	if r.Vault.Fold {
		rest = strings.ToLower(rest)
	}
	if first := strings.IndexAny(r.Pattern, "*+"); first >= 0 {
		return strings.TrimSuffix(r.Pattern[:first]+rest+r.Pattern[strings.LastIndexAny(r.Pattern, "*+")+1:], "/")
	}
	return r.Pattern
}

// Param returns a path parameter of the request. It panics if the route has none of that name.
func (c *Call) Param(name string) string {
	n := slices.Index(c.Route.Params, name)
	if n < 0 {
		panic("the route " + c.Route.Pattern + " has no parameter " + name)
	}
	path := c.Path
	for segment := range strings.SplitSeq(c.Route.Pattern[strings.IndexAny(c.Route.Pattern, "*+"):], "/") {
		if segment == "*" {
			break
		}
		value, rest, _ := strings.Cut(path, "/")
		if segment == "+" {
			if n--; n < 0 {
				return value
			}
		}
		path = rest
	}
	return path
}
