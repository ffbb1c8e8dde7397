package mount

import (
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Alias is the verb and path that a client requested, where they are not those of the route.
type Alias struct {
	Verb engine.Verb
	// Path is relative to the namespace of the request. It is empty if only the verb differs.
	Path string
}

// Request is a request to authorize, real or predicted.
type Request struct {
	// Question has the path of the route, including From, and the capability of its verb.
	// Environments are looked up if they are nil.
	policy.Question
	// View is the namespace of the request, and From the path to it from the caller's namespace.
	View *state.View
	From string
	// Target is empty if no route serves the request.
	Target Target
	Alias  *Alias
	// Input returns the input for Route.Synonyms. It is nil if only a path is evaluated.
	Input    func() proto.Message
	synonyms []engine.Synonym
}

// Request returns the request that needs a capability on a path in the view's namespace.
func (s *Router) Request(v *state.View, from, path string, c policy.Capability, now time.Time) Request {
	t, _ := s.Resolve(v, access.VerbOf(c), path, func(*engine.Route) bool { return true })
	return Request{Question: policy.Question{Path: from + path, Capability: c, Now: now}, View: v, From: from, Target: t}
}

// FindEnvironments returns the environments of the request for an input, which may be nil.
func (r Request) FindEnvironments(input proto.Message) ([]string, error) {
	return r.Target.Environments(r.call(), input)
}

// call is for the hooks of the request's route.
func (r Request) call() *engine.Call {
	call := r.Target.Mount.Call(r.View.Begin(false), r.Now)
	call.Path, call.Route = r.Target.Rest, r.Target.Route
	return call
}

// PredictEnvironments returns the environments that the request has with every input: that of its
// secret, or that of a new secret's directory. Partial says that the input chooses a label.
func (r Request) PredictEnvironments() (known []string, partial bool, err error) {
	known, err = r.FindEnvironments(nil)
	if err != nil || r.Target.Route.Verb != engine.Write {
		return known, false, err
	}
	all, err := r.FindEnvironments(r.Target.Route.Input())
	if partial = len(all) > len(known); partial && all[len(known)] != "" {
		known = all
	}
	return known, partial, err
}

// isPinned reports whether a rule for any path of the request depends on environments.
func (r Request) isPinned(acl *policy.ACL) bool {
	q := r.Question
	if acl.Pinned(&q) {
		return true
	}
	if q.Path = r.Target.StandsFor(r.Path); q.Path != "" && acl.Pinned(&q) {
		return true
	}
	for _, s := range r.synonyms {
		if other := r.synonymQuestion(q, s); acl.Pinned(&other) {
			return true
		}
	}
	if r.Alias == nil || r.Alias.Path == "" {
		return false
	}
	q.Path = r.From + r.Alias.Path
	return acl.Pinned(&q)
}

// Question is the question that decides a request.
type Question struct {
	policy.Question
	// Own asks about the route's own path, and Other about its alias or the path that it stands
	// for. The control groups of both apply.
	Own, Other policy.Question
	// Synonyms ask about the requests with the same effect whose rules apply too.
	Synonyms []policy.Question
}

// Controls returns the factors of all control groups that apply.
func (q *Question) Controls(acl *policy.ACL) []*policy.Factor {
	all := append(acl.Controls(&q.Own), acl.Controls(&q.Other)...)
	for i := range q.Synonyms {
		all = append(all, acl.Controls(&q.Synonyms[i])...)
	}
	return all
}

// Question applies sudo, environments, the letter case of roles, aliases, Impact.StandsFor,
// Route.Synonyms and the denies of scheduled values to a request; see
// docs/internals/design/access.md#authorization-questions. Environments replaces the lookup for a
// caller that knows the input, and may be nil.
func (s *Router) Question(acl *policy.ACL, r Request, environments func() ([]string, error)) (_ Question, err error) {
	route := r.Target.Route
	if route == nil {
		return Question{Question: r.Question, Own: r.Question, Other: r.Question}, nil
	}
	if route.Sudo {
		r.Capability |= policy.Sudo
	}
	if route.Synonyms != nil && acl.Capabilities(r.Path, r.Now)&r.Capability != 0 { // other callers cause no lookups
		if r.synonyms, err = r.findSynonyms(); err != nil {
			return Question{}, err
		}
	}
	if acl.HasImported() && (r.Alias == nil || r.Alias.Path == "") { // an alias is a path of Vault
		mountType := r.Target.Mount.Engine.Type
		if r.Target.Mount.BuiltIn {
			mountType, _, _ = strings.Cut(r.Path[len(r.From):], "/")
		}
		r.Added = access.AddedSegment(mountType, route.Path(r.Target.Rest))
	}
	switch {
	case r.Environments != nil || !r.isPinned(acl):
	case environments != nil:
		r.Environments, err = environments()
	default:
		r.Environments, _, err = r.PredictEnvironments()
	}
	if err != nil {
		return Question{}, err
	}
	if role, anyCase := s.RoleName(r.View, r.Path[len(r.From):]); anyCase {
		asked := r.Question
		if asked.Approvable, asked.Limit = true, 0; route.Exists != nil && !role.Taken(role.Name) {
			asked.Capability = policy.Create
		}
		r.Path = acl.Spelling(asked, strings.Count(r.From+role.Before, "/"), role.Taken)
	}
	return s.choosePath(acl, r), nil
}

// Creating returns the question q about a write, as it is if the write creates its object.
func (s *Router) Creating(acl *policy.ACL, r Request, q Question) Question {
	r.Question = q.Own
	r.Capability = r.Capability&^policy.Update | policy.Create
	return s.choosePath(acl, r)
}

// Allows reports whether an ACL allows a request. It does not if the environment is unreadable.
func (s *Router) Allows(acl *policy.ACL, r Request) bool {
	q, err := s.Question(acl, r, nil)
	return err == nil && acl.Decide(&q.Question).Allowed
}

func (s *Router) choosePath(acl *policy.ACL, r Request) Question {
	q := Question{Question: r.Question, Own: r.Question}
	if q.Approvable = true; r.Alias != nil { // control groups do not choose the path
		q.Question = s.withAlias(r.View, acl, r.Target, r.From, r.Alias, q.Question)
	}
	q.Other = q.Question
	if other := r.Target.StandsFor(q.Path); other != "" {
		if q.Other.Path = other; r.Target.Route.Impact.Separable && acl.Excepts(&q.Question, &q.Other) {
			q.Other = q.Question
		} else {
			q.Question = acl.Stricter(q.Question, other)
		}
	}
	if r.synonyms != nil {
		r.applySynonyms(acl, &q)
	}
	for _, controlled := range [...]*policy.Question{&q.Other, &q.Own} {
		r.applyControls(acl, &q, controlled)
	}
	for i := range q.Synonyms {
		r.applyControls(acl, &q, &q.Synonyms[i])
	}
	if acl.HasDeny() {
		q.Path = cmp.Or(r.deniedOrigin(acl), q.Path)
	}
	q.Approvable = r.Approvable
	return q
}

// applyControls lets a question with a control group decide a request that cannot be approved.
func (r Request) applyControls(acl *policy.ACL, q *Question, controlled *policy.Question) {
	if !r.Approvable && len(acl.Controls(controlled)) > 0 && acl.Decide(&q.Question).Allowed {
		q.Question = *controlled
	}
}

// deniedOrigin returns the request's path for the variables that a schedule has moved its secret
// out of, if a deny there applies. Otherwise it returns "".
func (r Request) deniedOrigin(acl *policy.ACL) string {
	t := r.Target
	if t.Route == nil || t.Mount.Engine.Type != "kv" || t.Route.Verb.Lists() {
		return ""
	}
	config := required.MovedFrom(r.View, t.Mount.Prefix, t.Rest)
	if config == "" {
		return ""
	}
	for _, path := range [...]string{r.Path, t.StandsFor(r.Path)} {
		own, origin := r.Question, r.Question
		own.Path, origin.Path = path, strings.TrimSuffix(path, t.Rest)+config
		if path != "" && acl.InheritsDeny(&own, &origin) {
			return origin.Path
		}
	}
	return ""
}

// withAlias chooses between the question about the route's own verb and path, and that of an alias.
func (s *Router) withAlias(v *state.View, acl *policy.ACL, t Target, from string, alias *Alias, own policy.Question) policy.Question {
	requested, withoutSudo := own, false
	if alias.Verb != t.Route.Verb {
		requested.Capability = access.CapabilityOf(alias.Verb) | own.Capability&policy.Sudo
	}
	if alias.Path != "" {
		m, rest := s.Of(v, alias.Path)
		if m == nil || m.Prefix != t.Mount.Prefix { // the mounts have changed since the request was routed
			return own
		}
		spelling, _, found := t.Route.Spelt(alias.Verb, rest)
		requested.Path, withoutSudo = from+alias.Path, found && spelling.WithoutSudo
		if lower := strings.ToLower(rest); t.Route.Vault.Fold && lower != rest { // a deny applies in either letter case
			if q := acl.Deciding(own, requested, withoutSudo); acl.Decide(&q).Reason == policy.Denied {
				return q
			}
			requested.Path = strings.TrimSuffix(requested.Path, rest) + lower
		}
	}
	return acl.Deciding(own, requested, withoutSudo)
}

// IsOpenTo reports whether the route itself authorizes a caller, who may be nil, at a path.
func (t Target) IsOpenTo(c *access.Caller, from, path string, now time.Time) bool {
	if !t.Route.Open || !t.Route.UnlessGranted || c == nil {
		return t.Route.Open
	}
	needed := access.CapabilityOf(t.Route.Verb)
	if len(c.Withdrawn) > 0 && len(c.ACL.Controls(&policy.Question{Path: from + path, Capability: needed, Now: now})) > 0 {
		return false // the loss of a policy must not lift its control group
	}
	return c.ACL.Capabilities(from+path, now)&needed == 0 || c.LimitedToVault(needed, from+path, now)
}

// StandsFor returns the path whose rules also apply to a request for the target at a path, or "".
// See engine.Impact.StandsFor.
func (t Target) StandsFor(path string) string {
	if t.Route == nil || t.Route.Impact.StandsFor == "" {
		return ""
	}
	mount, other := strings.TrimSuffix(path, t.Route.Path(t.Rest)), t.Route.Impact.StandsFor
	if strings.HasSuffix(other, "/") {
		return strings.TrimSuffix(mount+other+t.Rest, "/")
	}
	other = strings.Replace(other, "*", t.Rest, 1)
	for _, name := range t.Route.Params {
		other = strings.Replace(other, "{"+name+"}", (&engine.Call{Path: t.Rest, Route: t.Route}).Param(name), 1)
	}
	return mount + other
}
