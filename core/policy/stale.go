package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	// DefaultStale is how old a stale read may be where the rule names no bound.
	DefaultStale = 5 * time.Second
	// MaxStale is the most that a rule can name.
	MaxStale = time.Hour
)

// Staleness returns how old the state may be by which a question is answered, 0 if it has to be the
// newest. Of rules with the same path the most generous counts. No rule names a bound for the root
// token, so it has the default.
func (a *ACL) Staleness(q *Question) (bound time.Duration) {
	if c := a.ceiling; c != nil {
		return min(c.kept.Staleness(q), c.former.Staleness(q))
	}
	if a.all {
		return DefaultStale
	}
	p, allowed := a.find(q, 0)
	if allowed&(Stale|Deny) != Stale {
		return 0
	}
	for _, r := range p.rules {
		if r.holds(q.Now) && r.fits(q.Environments) {
			bound = max(bound, r.MaxStale)
		}
	}
	return bound
}

// stale gives a rule its bound, once its attributes are read. Line is that of max_stale, or 0.
func (r *reader) stale(rule *Rule, line int) {
	switch {
	case rule.Capabilities&Stale == 0 && line != 0:
		r.mistake(line, `max_stale requires the capability "stale"`)
	case rule.Capabilities&Stale == 0:
	case line == 0:
		rule.MaxStale = DefaultStale
	case rule.MaxStale < time.Second || rule.MaxStale > MaxStale:
		r.mistake(line, "max_stale must be between 1s and 1h")
	}
}

// explainStale names the rule that gives the bound.
func (a *ACL) explainStale(q *Question) string {
	bound, who := a.Staleness(q), "the root token"
	if p, _ := a.find(q, 0); p != nil {
		i := slices.IndexFunc(p.rules, func(r *Rule) bool { return r.MaxStale == bound && r.holds(q.Now) && r.fits(q.Environments) })
		who = p.says(p.rules[i].Policy, p.rules[i].Line)
	}
	return fmt.Sprintf("%s allows stale reads that are up to %s old", who, span.String(bound))
}
