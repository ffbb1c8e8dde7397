package policy

import (
	"time"
)

// Overrides returns a rule of the others that denies or limits requests, and that a more specific
// rule of p would replace on some path. It returns nil if there is none.
func (p *Policy) Overrides(others []*Policy, now time.Time) *Rule {
	for _, other := range others {
		for _, r := range other.Rules {
			if r.Capabilities&Deny == 0 && r.limits == nil || !r.holds(now) {
				continue
			}
			for _, own := range p.Rules {
				x, y := r.template.widest(), own.template.widest()
				if x.meets(y, own.Capabilities) && (&place{pattern: *y}).outranks(&place{pattern: *x}) {
					return r
				}
			}
		}
	}
	return nil
}
