package policy

import (
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// Question is whether a call is allowed.
type Question struct {
	// Path is in its canonical form, without a slash at either end.
	Path string
	// Capability is what the call needs, all of it when it is a set.
	Capability Capability
	// Now is the cluster's time, by which rules expire.
	Now time.Time
	// Environments are those of the secret that the call is about: the one that it has, and the one
	// that the call gives it. "" is that of a secret without; a call that is about no secret has
	// none.
	Environments []string
	// WrapTTL is how long the wrapped answer is to live; 0 when it is not to be wrapped.
	WrapTTL time.Duration
	// Parameters returns the input of a call. It is only called when a rule limits it, and nil
	// means none.
	Parameters func() []engine.Parameter
	// Limit is how many names a list asks for at most; 0 when it does not say.
	Limit int
	// Approvable allows what requires approval. The caller must then enforce or report
	// ACL.Controls.
	Approvable bool
	// Added is the segment that makes Path one that Vault lacks, or empty.
	Added string
}

// Setting returns Question.Parameters for an input that sets some fields to one value.
func Setting(value string, fields ...string) func() []engine.Parameter {
	return func() (all []engine.Parameter) {
		for _, name := range fields {
			all = append(all, engine.Parameter{Names: []string{name}, Values: []string{value}})
		}
		return all
	}
}

// Decision is the answer to a Question.
type Decision struct {
	Allowed bool
	Reason  Reason
	// Policy, Line and Rule are the rule that decided and its path as it is written; empty when
	// none fits.
	Policy string
	Line   int
	Rule   string
	// Parameter is the one that Reason speaks of.
	Parameter string
	// Limit is how many names a list may give at most; 0 means any number.
	Limit int
}

// Reason is why something is allowed or denied, as a word for records.
type Reason string

// The reasons.
const (
	Granted             Reason = "granted"
	IsRoot              Reason = "root"
	NoRule              Reason = "no_rule"
	Denied              Reason = "deny"
	NotGranted          Reason = "not_granted"
	OtherEnvironment    Reason = "environment"
	UnsafeTemplate      Reason = "unsafe_template"
	WrappingTTL         Reason = "wrapping_ttl"
	ParameterMissing    Reason = "parameter_missing"
	ParameterDenied     Reason = "parameter_denied"
	ParameterNotAllowed Reason = "parameter_not_allowed"
	PageLimit           Reason = "pagination_limit"
	ApprovalRequired    Reason = "approval_required"
	NotInVault          Reason = "not_in_vault"
)

const (
	lists = List | Scan
	// inputs are the capabilities of calls whose parameters can be limited.
	inputs = Create | Read | Update | Patch | Recover
)

// Decide answers a question. It allocates nothing unless a rule has limits.
func (a *ACL) Decide(q *Question) Decision {
	if c := a.ceiling; c != nil {
		return c.decide(q)
	}
	if a.all {
		return Decision{Allowed: true, Reason: IsRoot}
	}
	p, allowed := a.find(q, 0)
	if p == nil {
		return Decision{Reason: NoRule}
	}
	d := Decision{Reason: Granted}
	switch {
	case allowed&Deny != 0:
		d.Reason = Denied
	case q.Capability == 0 || allowed&q.Capability != q.Capability:
		d.Reason = NotGranted
		if all, _ := p.at(q.Now, nil); q.Capability != 0 && all&q.Capability == q.Capability {
			d.Reason = OtherEnvironment
		}
	case q.Added != "" && a.LimitedToVault(q), a.hidingDirectory(p, q) != nil:
		d.Reason = NotInVault
	case len(p.special) > 0:
		p.terms(q).judge(q, &d)
		if d.Reason == Granted && !q.Approvable && len(p.controls(q)) > 0 {
			d.Reason = ApprovalRequired
		}
	}
	r := p.decisive(q, d.Reason)
	if r.unsafe != "" {
		d.Reason = UnsafeTemplate
	}
	d.Allowed = d.Reason == Granted
	d.Policy, d.Line, d.Rule = r.Policy, r.Line, r.Path
	return d
}

// Pinned reports whether the answer depends on the environments that the question is about, so that
// others need not be looked up.
func (a *ACL) Pinned(q *Question) bool {
	if c := a.ceiling; c != nil {
		return c.kept.Pinned(q) || c.former.Pinned(q)
	}
	if !a.pinned {
		return false
	}
	p, _ := a.find(q, 0)
	return p != nil && slices.ContainsFunc(p.special, func(r *Rule) bool { return r.Environments != nil })
}

// Capabilities returns what the path may be used for, limits on the calls aside. The environments
// are those of the secret there.
func (a *ACL) Capabilities(path string, now time.Time, environments ...string) Capability {
	if c := a.ceiling; c != nil {
		return c.kept.Capabilities(path, now, environments...) & c.former.Capabilities(path, now, environments...)
	}
	if a.all {
		return Deny - 1
	}
	var all Capability
	for _, kind := range [...]Capability{lists, ^lists} {
		if _, c := a.find(&Question{Path: path, Capability: kind & (List | Read), Now: now, Environments: environments}, 0); c&Deny == 0 {
			all |= c & kind
		}
	}
	return all
}

// find returns the most specific place for a question, of those that allow what is wanted, and what
// it allows. Unless something is wanted, that is the place that decides.
func (a *ACL) find(q *Question, wanted Capability) (*place, Capability) {
	if wanted == 0 && a.denyOverRoles(q) != nil {
		a = a.ordinary
	}
	s := search{now: q.Now, environments: q.Environments, wanted: wanted}
	s.walk(&a.root, q.Path, q.Capability&lists != 0)
	return s.place, s.allowed
}

// decisive returns the rule to name for a reason, when several have the same path.
func (p *place) decisive(q *Question, why Reason) *Rule {
	for _, r := range p.rules {
		allows := r.Capabilities&q.Capability != 0
		switch {
		case len(p.rules) == 1:
			return r
		case !r.holds(q.Now):
		case why == NotGranted,
			why == NotInVault && allows && r.imported,
			why == ApprovalRequired && r.Controlled(),
			why == Denied && r.Capabilities&Deny != 0,
			why == OtherEnvironment && allows && !r.fits(q.Environments),
			why == Granted && allows && r.fits(q.Environments):
			return r
		case why != Granted && why != Denied && r.limits != nil && r.fits(q.Environments):
			var alone Decision
			if (terms{r.limits}).judge(q, &alone); alone.Reason == why {
				return r
			}
		}
	}
	return p.rules[0]
}
