package policy

// Deciding returns the question that decides a request to an alias, which is another name of an
// endpoint. Own asks about the endpoint's own name and alias about the requested one.
//
//   - A rule that matches both names yields to a more specific rule for either name.
//   - Otherwise a deny on either name rejects the request, and an allow on either name permits it.
//
// WithoutSudo waives sudo for rules that match the alias alone. A rule such as "sys/*" needs sudo
// under both names.
func (a *ACL) Deciding(own, alias Question, withoutSudo bool) Question {
	ownRule, ownAllows := a.find(&own, 0)
	aliasRule, aliasAllows := a.find(&alias, 0)
	general := aliasRule.matches(&own)
	if ownRule != nil && (aliasRule == nil || general && aliasRule != ownRule) {
		return own
	}
	allowed := a.Decide(&own).Allowed
	if !general && (withoutSudo || allowed) {
		alias.Capability &^= Sudo
	}
	switch {
	case aliasAllows&Deny != 0, !general && ownRule.matches(&alias):
		return alias
	case ownAllows&Deny != 0, allowed:
		return own
	}
	return alias
}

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
