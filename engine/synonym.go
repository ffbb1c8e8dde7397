package engine

import (
	"strings"

	"google.golang.org/protobuf/proto"
)

// Synonym is a request with the effect of another one; see Route.Synonyms.
type Synonym struct {
	Verb Verb
	// Path is inside the mount.
	Path string
}

// SameAs sets Route.Synonyms to other routes with the same verb. Their patterns can have the
// route's own parameters, such as "creds/{name}".
func (r Route) SameAs(patterns ...string) Route {
	r.Synonyms = func(call *Call, _ proto.Message) (all []Synonym, _ error) {
		for _, pattern := range patterns {
			all = append(all, Synonym{call.Route.Verb, call.Fill(pattern)})
		}
		return all, nil
	}
	return r
}

// Fill replaces the parameters of a pattern, such as "{name}", with those of the request.
func (c *Call) Fill(pattern string) string {
	segments := strings.Split(pattern, "/")
	for i, s := range segments {
		if name, isParameter := strings.CutPrefix(s, "{"); isParameter {
			segments[i] = c.Param(strings.TrimSuffix(name, "}"))
		}
	}
	return strings.Join(segments, "/")
}
