package ldap

import (
	"cmp"
	"slices"
	"strings"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxGroups is above the 1,015 security groups that Active Directory allows a user.
const maxGroups = 1500

// A login with only some of its groups could miss a deny rule or an MFA enforcement.
var errManyGroups = fault.New(fault.Precondition, "a user can have at most %d groups; narrow groupdn or groupfilter", maxGroups)

func (s session) groupsOf(p *person) (names []string, err error) {
	if s.AnonymousGroupSearch {
		if err := s.conn.UnauthenticatedBind(""); err != nil {
			return nil, directory.Explain("bind anonymously", err)
		}
	}
	switch {
	case s.UseTokenGroups:
		names, err = s.tokenGroups(p)
	case s.Groupdn != "" && s.Groupfilter != "":
		names, err = s.searchGroups(p)
	}
	if names = lowercaseSet(names); len(names) > maxGroups {
		return nil, errManyGroups
	}
	return names, err
}

func (s session) searchGroups(p *person) (names []string, err error) {
	filter, err := s.groupFilter(p)
	if err != nil {
		return nil, err
	}
	entries, err := s.conn.FindAll(s.Groupdn, filter, s.MaxPageSize, s.Groupattr)
	for _, e := range entries {
		if slices.ContainsFunc(e.Attributes, isPartial) {
			return nil, errManyGroups
		}
		values := e.GetEqualFoldAttributeValues(s.Groupattr)
		if len(values) == 0 && e.DN != p.dn { // a user without memberOf is not a group
			names = append(names, groupName(e.DN))
		}
		for _, value := range values {
			if !strings.EqualFold(s.Groupattr, "cn") { // a group can be named "cn=admins"
				value = groupName(value)
			}
			names = append(names, value)
		}
	}
	return names, err
}

// isPartial reports whether Active Directory has returned only a range of an attribute's values.
func isPartial(a *goldap.EntryAttribute) bool {
	return strings.Contains(strings.ToLower(a.Name), ";range=")
}

// groupName returns the CN of a DN, and any other value as it is.
func groupName(value string) string { return cmp.Or(leadingValue(value, "cn"), value) }

func (s session) tokenGroups(p *person) (names []string, err error) {
	const attribute, perSearch = "tokenGroups", 100
	domain, err := s.conn.Domain()
	if err != nil {
		return nil, err
	}
	e, err := s.conn.Read(p.dn, attribute)
	if err != nil {
		return nil, err
	}
	if e == nil || len(e.GetEqualFoldAttributeValues(attribute)) == 0 { // every user has a primary group
		return nil, fault.New(fault.Precondition, "cannot read the user's tokenGroups; add binddn to the Windows Authorization Access Group")
	}
	for sids := range slices.Chunk(e.GetEqualFoldAttributeValues(attribute), perSearch) {
		var filter strings.Builder
		for _, sid := range sids {
			filter.WriteString(directory.Equals("objectSid", sid))
		}
		entries, err := s.conn.FindAll(domain, "(|"+filter.String()+")", 0)
		if err != nil {
			return nil, err
		}
		for _, group := range entries {
			names = append(names, groupName(group.DN))
		}
	}
	return names, nil
}
