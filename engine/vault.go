package engine

import (
	"cmp"
	"encoding/json"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine/schema"
)

// Vault says how Vault's API shows a route, where that differs from the route itself.
type Vault struct {
	// Also are the other endpoints that the route answers.
	Also []Spelling
	// Beside says that old clients look for the fields of the answer beside the data, too.
	Beside bool
	// Missing is the answer when what a call names is not there.
	Missing Missing
	// Bearer says that the token which a client shows may be the input.
	Bearer bool
	// Wraps says that the endpoint gives wrapped answers only.
	Wraps bool
	// Fold says that the part of the path which the pattern's star or plus stands for counts in
	// lower case. Rules for a path must hold for all its spellings.
	Fold bool
	// Status returns the HTTP status of a response with data, such as 400 for a batch with a failed
	// item. Nil means 200.
	Status func(response proto.Message) int
}

// Spelling is an endpoint of Vault's API whose verb, path or answer differs from the route.
// Policies apply to both names, see policy.ACL.Deciding.
type Spelling struct {
	// Verb is that of the route where it is empty.
	Verb Verb
	// Pattern is matched against the path inside the mount. Its star stands for what the star or
	// plus of the route does, which is never empty.
	Pattern string
	// Beside is for this endpoint what it is in Vault.
	Beside bool
	// WithoutSudo says that Vault asks for no sudo at this endpoint, although the route does.
	WithoutSudo bool
	// Form gives the fields of the answer the names that they have at this endpoint; nil keeps
	// them.
	Form func(fields map[string]json.RawMessage)
	// Input and Response state how the schema differs from the route's. Form requires Response.
	Input, Response schema.Func
}

// Missing is an answer of Vault's API in place of 404.
type Missing int

// The answers. Empty is a success without data.
const (
	_ Missing = iota
	BadRequest
	Forbidden
	Empty
)

// InVault returns the route with what Vault's API shows of it.
func (r Route) InVault(v Vault) Route {
	r.Vault = v
	return r
}

// Spelt finds the spelling of the route that a verb and path are, and the path of the route then.
// An empty verb is any.
func (r *Route) Spelt(verb Verb, path string) (s Spelling, own string, found bool) {
	for _, s := range r.Vault.Also {
		before, after, star := strings.Cut(s.Pattern, "*")
		rest, begins := strings.CutPrefix(path, before)
		rest, ends := strings.CutSuffix(rest, after)
		if (verb == "" || verb == cmp.Or(s.Verb, r.Verb)) && begins && ends && star == (rest != "") {
			return s, r.Path(rest), true
		}
	}
	return s, "", false
}
