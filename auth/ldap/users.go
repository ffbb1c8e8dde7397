package ldap

import (
	"slices"
	"strings"
	"time"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const principalAttribute, accountAttribute = "userPrincipalName", "sAMAccountName"

// session is a connection with its configuration.
type session struct {
	config
	conn *directory.Conn
}

// person is a user as the directory spells them. The alias differs from the name only with
// upndomain.
type person struct {
	entry           *goldap.Entry
	dn, name, alias string
	groups          []string
}

// bindForSearch keeps the present bind if there is no binddn.
func (s session) bindForSearch() error {
	if s.Binddn == "" {
		return nil
	}
	return s.conn.BindAs(s, s.Bindpass)
}

// find returns nil unless exactly one entry matches.
func (s session) find(typed string) (*person, error) {
	filter, err := s.userFilter(typed)
	if err != nil {
		return nil, err
	}
	entries, err := s.conn.FindTwo(s.Userdn, filter, append([]string{s.Userattr, principalAttribute, accountAttribute}, directory.StateAttributes...)...)
	if len(entries) != 1 {
		return nil, err
	}
	e := entries[0]
	name := primaryValue(e, s.Userattr)
	p := &person{entry: e, dn: e.DN, name: name, alias: name}
	if s.Upndomain != "" {
		var inDomain bool
		if p.name, inDomain = strings.CutSuffix(strings.ToLower(primaryValue(e, principalAttribute)), "@"+strings.ToLower(s.Upndomain)); !inDomain {
			p.name = primaryValue(e, accountAttribute)
		}
		if s.UsernameAsAlias {
			p.alias = p.name
		}
	}
	return p, nil
}

// primaryValue chooses the same value of an attribute at each login: the one in the DN, or else the
// first in sorted order.
func primaryValue(e *goldap.Entry, attribute string) string {
	if value := leadingValue(e.DN, attribute); value != "" {
		return value
	}
	if values := e.GetEqualFoldAttributeValues(attribute); len(values) > 0 {
		return slices.Min(values)
	}
	return ""
}

// leadingValue returns the value of an attribute in the first part of a DN, or "".
func leadingValue(dn, attribute string) string {
	if parsed, err := goldap.ParseDN(dn); err == nil && len(parsed.RDNs) > 0 {
		for _, a := range parsed.RDNs[0].Attributes {
			if strings.EqualFold(a.Type, attribute) {
				return a.Value
			}
		}
	}
	return ""
}

// authenticate verifies a password, and returns the user with their groups. Found is from lookUp.
func (s session) authenticate(found *person, typed, password string, now time.Time) (*person, error) {
	bindName := s.bindName(found, typed)
	ok, err := s.conn.Accepts(bindName, password)
	if ok && !s.canSearch() {
		found, err = s.findSelf(typed, bindName)
	}
	if err != nil {
		return nil, err
	}
	if !ok || found == nil || directory.StateOf(found.entry, now).Barred != "" { // the bind shows that a temporary lock is over
		return nil, errLogin
	}
	if err := s.bindForSearch(); err != nil {
		return nil, err
	}
	p := *found
	if err := s.checkNames(&p, typed); err != nil {
		return nil, err
	}
	p.groups, err = s.groupsOf(&p)
	return &p, err
}

func (s session) bindName(found *person, typed string) string {
	switch {
	case found != nil:
		return found.dn
	case s.canSearch(): // an unknown user takes as many round trips as a known one
		return "cn=conclave-unknown-user," + s.Userdn
	case s.Upndomain != "":
		return typed + "@" + s.Upndomain
	}
	return s.Userattr + "=" + goldap.EscapeDN(typed) + "," + s.Userdn
}

// findSelf finds the entry that has just bound. Failures were counted under the typed name, so any
// other name of the same entry is rejected like a wrong password.
func (s session) findSelf(typed, bindName string) (*person, error) {
	p, err := s.find(typed)
	if p == nil || engine.NameKey(p.name) != engine.NameKey(typed) {
		return nil, err
	}
	var bound *goldap.Entry
	if s.Upndomain == "" {
		bound, err = s.conn.Read(bindName)
	} else {
		bound, err = s.principal(typed)
	}
	if bound == nil || bound.DN != p.dn {
		return nil, err
	}
	return p, nil
}

// principal returns the entry that binds as NAME@upndomain. Active Directory prefers an explicit
// userPrincipalName, also outside of userdn.
func (s session) principal(name string) (*goldap.Entry, error) {
	domain, err := s.conn.Domain()
	if err != nil {
		return nil, err
	}
	entries, err := s.conn.FindTwo(domain, directory.Equals(principalAttribute, name+"@"+s.Upndomain))
	if err == nil && len(entries) == 0 {
		entries, err = s.conn.FindTwo(domain, directory.Equals(accountAttribute, name))
	}
	if len(entries) != 1 {
		return nil, err
	}
	return entries[0], nil
}

func isName(name string) bool {
	return name != "" && engine.CheckLine("", strings.ToLower(name), maxName) == nil && !strings.Contains(name, "/")
}

// checkNames keeps two entries from sharing an entity or a user's policies. The search has already
// shown that the typed name is unique.
func (s session) checkNames(p *person, typed string) error {
	if !isName(p.name) || !isName(p.alias) {
		return fault.New(fault.Precondition, "your directory entry needs a readable %s attribute of at most %d bytes without a slash; "+
			"ask an operator to check userattr", s.Userattr, maxName)
	}
	var filters []string
	if alias := strings.ToLower(p.alias); !engine.EqualASCII(alias, typed) && (s.Upndomain == "" || !s.UsernameAsAlias) {
		filters = append(filters, directory.Equals(s.Userattr, alias))
	}
	if name := strings.ToLower(p.name); !engine.EqualASCII(name, typed) && s.Upndomain != "" {
		filters = append(filters, "(|"+directory.Equals(principalAttribute, name+"@"+s.Upndomain)+directory.Equals(accountAttribute, name)+")")
	}
	for _, filter := range filters {
		entries, err := s.conn.FindTwo(s.Userdn, filter)
		if err != nil {
			return err
		}
		if len(entries) != 1 || entries[0].DN != p.dn {
			return fault.New(fault.Precondition, "your name in the directory is not unique; ask an operator to set userattr to a unique attribute, such as uid or sAMAccountName")
		}
	}
	return nil
}
