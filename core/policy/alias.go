package policy

// Deciding returns the question that decides a request to an alias, which is another name of an
// endpoint. Own asks about the endpoint's own name and alias about the requested one.
//
//   - A rule that matches both names yields to a more specific rule for either name.
//   - Otherwise a deny on either name rejects the request.
//   - An exact rule for one name takes precedence over a wildcard rule for the other.
//   - Otherwise an allow on either name permits the request, unless it violates a limit of the rule
//     for the own name.
//
// WithoutSudo waives sudo for rules that match the alias alone. A rule such as "sys/*" needs sudo
// under both names.
func (a *ACL) Deciding(own, alias Question, withoutSudo bool) Question {
	if c := a.ceiling; c != nil {
		return c.choose(func(a *ACL) Question { return a.Deciding(own, alias, withoutSudo) })
	}
	ownRule, ownAllows := a.find(&own, 0)
	aliasRule, aliasAllows := a.find(&alias, 0)
	general := aliasRule.matches(&own)
	if ownRule != nil && (aliasRule == nil || general && aliasRule != ownRule) {
		return own
	}
	d := a.Decide(&own)
	if !general && (withoutSudo || d.Allowed) {
		alias.Capability &^= Sudo
	}
	switch {
	case aliasAllows&Deny != 0, !general && ownRule.matches(&alias):
		return alias
	case ownAllows&Deny != 0, d.Reason.isLimit(), ownRule.isExact() && !aliasRule.isExact():
		return own
	case d.Allowed && (ownRule.isExact() || !aliasRule.isExact()):
		return own
	}
	return alias
}

// isLimit reports whether a rule grants the capability and rejects the request by one of its
// limits.
func (r Reason) isLimit() bool {
	return r == WrappingTTL || r == ParameterMissing || r == ParameterDenied || r == ParameterNotAllowed || r == PageLimit || r == ApprovalRequired
}

// isExact reports whether there is a place, and its path has no wildcard.
func (p *place) isExact() bool { return p != nil && !p.pattern.open && len(p.pattern.wild) == 0 }

// matches reports whether there is a place, and it applies to the path of a question.
func (p *place) matches(q *Question) bool {
	if p == nil {
		return false
	}
	var alone ACL
	*alone.root.reach(p.pattern) = p
	found, _ := alone.find(q, 0)
	return found != nil
}

// Stricter returns the question that decides a request which has the effect of one to another path.
// The other path decides if it is denied, or if a rule for it overrides one that matches both
// paths. It never allows what the request's own path does not.
func (a *ACL) Stricter(own Question, otherPath string) Question {
	if c := a.ceiling; c != nil {
		return c.choose(func(a *ACL) Question { return a.Stricter(own, otherPath) })
	}
	if a.all || !a.Decide(&own).Possible() {
		return own
	}
	other := own
	other.Path = otherPath
	if a.Overrides(&other, &own) {
		return other
	}
	return own
}

// Overrides reports whether the other question is rejected by a deny, or by a rule that takes
// precedence over the one that allows own.
func (a *ACL) Overrides(other, own *Question) bool {
	if c := a.ceiling; c != nil {
		return c.kept.Overrides(other, own) || c.former.Overrides(other, own)
	}
	ownRule, _ := a.find(own, 0)
	otherRule, allows := a.find(other, 0)
	return (allows&Deny != 0 || otherRule != ownRule && ownRule.matches(other)) && !a.Decide(other).Allowed
}

// Excepts reports whether the rule for own is an exception to a rule that matches both paths.
func (a *ACL) Excepts(own, other *Question) bool {
	if c := a.ceiling; c != nil {
		return c.kept.Excepts(own, other) && c.former.Excepts(own, other)
	}
	ownRule, _ := a.find(own, 0)
	otherRule, _ := a.find(other, 0)
	return ownRule != otherRule && otherRule.matches(own)
}

// Restricts reports whether the rule for a synonym rejects the request that own asks about. The
// lack of a grant for the synonym does not, unless its rule overrides the one that allows own.
func (a *ACL) Restricts(synonym, own *Question) bool {
	if c := a.ceiling; c != nil {
		return c.kept.Restricts(synonym, own) || c.former.Restricts(synonym, own)
	}
	return a.Overrides(synonym, own) || a.Decide(synonym).Reason.isLimit()
}

// SharesRule reports whether the same rules decide two questions.
func (a *ACL) SharesRule(q, other *Question) bool {
	if c := a.ceiling; c != nil {
		return c.kept.SharesRule(q, other) && c.former.SharesRule(q, other)
	}
	rule, _ := a.find(q, 0)
	otherRule, _ := a.find(other, 0)
	return rule == otherRule
}

// HasDeny reports whether any rule is a deny.
func (a *ACL) HasDeny() bool { return a.denying || a.ceiling != nil && a.ceiling.former.denying }

// InheritsDeny reports whether a deny for the origin of a value applies to own, which asks about
// its present path. A deny that matches both paths is left to the usual precedence.
func (a *ACL) InheritsDeny(own, origin *Question) bool {
	if c := a.ceiling; c != nil {
		return c.kept.InheritsDeny(own, origin) || c.former.InheritsDeny(own, origin)
	}
	rule, allows := a.find(origin, 0)
	return allows&Deny != 0 && !rule.matches(own)
}
