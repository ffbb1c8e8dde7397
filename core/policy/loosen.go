package policy

import (
	"reflect"
	"slices"
	"strings"
	"time"
)

// Loosenings describes how a new version of a policy may allow more than the previous one. A policy
// that does not exist has no rules. Removing a denial or limit counts, because it applied to the
// holder's other policies too. The result errs on the side of a loosening.
func Loosenings(before, after *Policy, now time.Time) (ways []string) {
	had, has := byPath(before), byPath(after)
	for _, r := range after.Rules {
		if r.holds(now) && r.Capabilities&Deny == 0 {
			if added := r.beyond(had[r.Path]); added != 0 {
				ways = append(ways, "grants "+strings.Join(added.Words(), ", ")+" on "+r.Path)
			}
		}
	}
	removed := false
	for _, r := range before.Rules {
		removed = removed || has[r.Path] == nil
		restricts := r.holds(now) && (r.Capabilities&Deny != 0 || r.limits != nil)
		if restricts && !slices.ContainsFunc(has[r.Path], r.isRestrictedBy) {
			ways = append(ways, "removes or changes a denial or limit on "+r.Path)
		}
	}
	if removed && len(ways) == 0 {
		if r := New([]*Policy{before}, nil).Restrains(New([]*Policy{after}, nil), now); r != nil {
			ways = append(ways, "lets a broader rule apply to "+r.Path)
		}
	}
	return ways
}

func byPath(p *Policy) map[string][]*Rule {
	all := map[string][]*Rule{}
	for _, r := range p.Rules {
		all[r.Path] = append(all[r.Path], r)
	}
	return all
}

// spans reports whether a rule applies at least as long as another, and to all its environments.
func (r *Rule) spans(other *Rule) bool {
	return !r.end().Before(other.end()) && (r.Environments == nil || other.Environments != nil && r.fits(other.Environments))
}

// beyond returns the capabilities of a rule that the earlier rules of its path did not grant.
func (r *Rule) beyond(earlier []*Rule) Capability {
	added := r.Capabilities
	for _, o := range earlier {
		if o.spans(r) && o.Capabilities&Deny == 0 && o.MaxStale >= r.MaxStale {
			added &^= o.Capabilities
		}
	}
	return added
}

// isRestrictedBy reports whether a later rule keeps the denial or the limits of r.
func (r *Rule) isRestrictedBy(later *Rule) bool {
	return later.spans(r) && (later.Capabilities&Deny != 0 || r.Capabilities&Deny == 0 && reflect.DeepEqual(later.limits, r.limits))
}
