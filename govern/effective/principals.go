package effective

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The prefixes of identities other than roles and users, which are known by their paths.
const (
	entityKind      = "entity:"
	groupKind       = "group:"
	tokenKind       = "token:"
	certificateKind = "certificate:"
	tokenRoles      = mount.Tokens + "/roles/"
)

// Principal is one way to authenticate. An identity has several if its logins differ.
type Principal struct {
	// Identity, Namespace, Name and Login are as in conclavev1.AccessGrant.
	Identity, Namespace, Name, Login string
	// Person says that it is not known to be a service.
	Person bool
	// Caller has a Record only for a token or certificate that is an identity of its own.
	Caller *access.Caller

	home    *Space
	sources []source
	// inline has the grants of a certificate.
	inline *policy.Policy
	// environment is the identity's own label.
	environment string
	// claims is the accessor of the auth method, if each login can fill templates differently.
	claims    string
	condition string
	// obtainers can get its credentials.
	obtainers []escalation
}

// IsEntity is false for a role, a user, a group, a token and a certificate.
func (p *Principal) IsEntity() bool { return strings.HasPrefix(p.Identity, entityKind) }

// entityID is empty without a stored entity.
func (p *Principal) entityID() string {
	if p.Caller.Entity == nil {
		return ""
	}
	return p.Caller.Entity.ID
}

// role is a role or user of an auth method.
type role struct {
	mount *mount.Mount
	// path is in the namespace, and name in the mount.
	path, name string
	policies   []string
	// fixed says that all its logins have one alias.
	fixed bool
}

func (r *role) record() string { return r.mount.Prefix + r.name }

// collector finds the principals of a namespace.
type collector struct {
	*Graph
	in    *Space
	tx    *state.Tx
	roles map[string]*role // by record
	// logins and entities are those that have a principal.
	logins, entities map[string]bool
	// forPeople caches people.UseMethod, which reads all roles.
	forPeople map[string]bool
}

func (c *collector) isForPeople(m *mount.Mount) bool {
	if _, known := c.forPeople[m.Accessor]; !known {
		c.forPeople[m.Accessor] = people.UseMethod(c.in.View, m)
	}
	return c.forPeople[m.Accessor]
}

func (g *Graph) addPrincipals(in *Space) error {
	first := len(g.Principals)
	c := &collector{g, in, in.Begin(false), map[string]*role{}, map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for _, add := range []func() error{c.addRoles, c.addTokenRoles, c.addTokens, c.addCertificates, c.addEntities, c.addGroups} {
		if err := add(); err != nil {
			return err
		}
	}
	var acls []*policy.ACL
	positions := map[*policy.ACL]int{}
	for _, p := range g.Principals[first:] {
		i, known := positions[p.Caller.ACL]
		if !known {
			i = len(acls)
			positions[p.Caller.ACL], acls, in.holders = i, append(acls, p.Caller.ACL), append(in.holders, nil)
		}
		in.holders[i] = append(in.holders[i], p)
	}
	in.rules = policy.NewSet(acls)
	return nil
}

// unlessDenied drops the error of an identity with too many rules, which cannot make requests.
func unlessDenied(err error) error {
	if fault.Is(err, fault.Denied) {
		return nil
	}
	return err
}

// add completes a principal with its entity and ACL.
func (c *collector) add(p *Principal) (err error) {
	if p.Caller.IsDisabled() {
		return nil
	}
	if p.Caller.ACL == nil {
		p.Caller.Namespace = c.in.Namespace()
		if p.Caller.ACL, err = c.store.Policies.ACL(c.in.View, p.Caller, nil); err != nil {
			return unlessDenied(err)
		}
	}
	p.home, p.Namespace = c.in, c.in.Name()
	if e := p.Caller.Entity; e != nil {
		if err := c.addIdentitySources(p, e); err != nil {
			return err
		}
		p.sources = slices.DeleteFunc(p.sources, func(s source) bool { return s.actor == e.ID && slices.Contains(e.Excluded, s.policy) })
		c.entities[e.ID] = true
		p.Name = cmp.Or(p.Name, c.loginOf(e), e.Subject.Entity.Name)
		p.environment = cmp.Or(p.environment, e.Subject.Entity.Metadata["environment"])
	}
	for _, id := range sharing.ReceiverIDs(c.in.View, p.Caller) {
		c.receivers[id] = append(c.receivers[id], p)
	}
	if path := cmp.Or(p.Login, p.Identity); strings.HasPrefix(path, mount.Auth) {
		c.in.roles[path] = append(c.in.roles[path], p)
	}
	c.Principals = append(c.Principals, p)
	return nil
}

// loginOf returns the name that "team show" has for an entity with a generated one, or "".
func (c *collector) loginOf(e *access.Entity) string {
	if e.ID == "" || e.Subject.Entity.Name != "entity_"+e.ID {
		return ""
	}
	stored, _ := c.store.Identities.Find(c.tx, e.ID) // it was just read
	if stored == nil {
		return ""
	}
	return c.store.People.NameOf(c.tx, c.Now, stored)
}

// nameOfGroup returns "" unless the identity provider has another name for a group.
func (c *collector) nameOfGroup(id string) string {
	if g := c.in.groups.Group(id); g != nil && c.store.People.NameOfGroup(c.in.View, g) != g.Name {
		return c.store.People.NameOfGroup(c.in.View, g)
	}
	return ""
}

func (c *collector) addRoles() error {
	for path, m := range c.in.sortedMounts {
		if !m.Method || !declaresRoles(m) {
			continue
		}
		for _, prefix := range rolePrefixes(m) {
			for name := range c.tx.Below(m.Prefix).Scan(prefix, "") {
				if err := c.addRole(&role{mount: m, path: path + "/" + name, name: name}); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func rolePrefixes(m *mount.Mount) []string {
	return append([]string{m.Engine.Auth.Roles.Prefix}, m.Engine.Auth.Roles.Mappings...)
}

// addRole adds the caller that a login would yield now.
func (c *collector) addRole(r *role) error {
	m, declared := r.mount, r.mount.Engine.Auth.Roles
	terms, err := m.Engine.Auth.Terms(c.tx.Below(m.Prefix), r.name)
	if err != nil {
		return err
	}
	if r.policies = access.Lower(terms.Policies); !terms.NoDefaultPolicy {
		r.policies = append(r.policies, access.Default)
	}
	r.policies, c.roles[r.record()] = access.Sorted(r.policies), r

	alias := policy.Alias{Mount: m.Accessor}
	name, isRole := strings.CutPrefix(r.name, declared.Prefix)
	if isRole {
		alias.Metadata = map[string]string{declared.Metadata: name}
	}
	if r.fixed = isRole && declared.Alias != nil; r.fixed {
		if alias.Name, err = declared.Alias(c.tx.Below(m.Prefix), r.name); err != nil {
			return err
		}
		id, err := identity.ByAlias(c.tx, m, alias.Name)
		if err != nil {
			return err
		}
		if id != "" {
			return c.addLogin(r, id, &peerv1.LoginRecord{Accessor: m.Accessor, Metadata: alias.Metadata, Groups: terms.Groups})
		}
	}
	return c.add(r.principal(&access.Entity{Subject: &policy.Subject{Aliases: []policy.Alias{alias}}}))
}

// addLogin adds an entity as it logs in with a role.
func (c *collector) addLogin(r *role, entityID string, login *peerv1.LoginRecord) error {
	key := fmt.Sprintf("%q %q %q %q", r.path, entityID, login.GetMetadata(), login.GetGroups())
	if c.logins[key] {
		return nil
	}
	c.logins[key] = true
	e, err := c.store.Identities.FindFor(c.tx, entityID, login)
	if e == nil {
		return err
	}
	p := r.principal(e.Access())
	if !r.fixed {
		p.Identity, p.Login, p.claims, p.Person = entityKind+e.Name, r.path, "", people.UseRole(c.in.View, r.mount, r.record())
	}
	return c.add(p)
}

func (r *role) principal(e *access.Entity) *Principal {
	p := &Principal{
		Identity: r.path, Person: r.mount.Engine.Auth.UserNames || r.mount.Engine.Auth.DirectoryNames, sources: r.sources(r.policies),
		Caller: &access.Caller{Policies: r.policies, Origin: r.record(), Certifier: r.record(), Entity: e},
	}
	if !r.fixed || r.mount.Engine.Auth.Roles.Proofs != nil { // a proof can carry metadata
		p.claims = r.mount.Accessor
	}
	return p
}

// addTokenRoles adds each policy alone, because a token's creator can omit those that deny.
func (c *collector) addTokenRoles() error {
	all, err := token.Grantable(c.in.View)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		isOfApp := slices.ContainsFunc(all[name], func(policy string) bool {
			return teams.IsAppPolicy(c.in.View, policy) && strings.HasPrefix(name, policy)
		})
		for _, given := range all[name] {
			p := &Principal{Identity: tokenRoles + name, Person: !isOfApp, Caller: &access.Caller{Policies: []string{given}}}
			p.sources = []source{{link: link{tokenRolePolicy, name, given}, identity: p.Identity, policy: given, through: "token role", actor: token.RoleOrigin(name)}}
			err = cmp.Or(err, c.add(p))
		}
	}
	return err
}

// stored visits the valid tokens or certificates.
func (c *collector) stored(prefix string, visit func(*access.Caller) error) error {
	for record, x := range c.in.Scan(prefix, "") {
		if !access.Lives(x, c.Now) {
			continue
		}
		caller, err := c.store.Tokens.Caller(c.in.View, record)
		if err == nil && caller.Stands(c.in.View, c.Now) {
			err = visit(caller)
		}
		if unlessDenied(err) != nil {
			return err
		}
	}
	return nil
}

// addTokens lists a token under its role, unless the role's policies have changed since the login.
func (c *collector) addTokens() error {
	return c.stored(token.Prefix, func(caller *access.Caller) error {
		r := c.roles[caller.Origin]
		if r != nil && slices.Equal(r.policies, caller.Policies) {
			return c.addLogin(r, caller.Token.EntityId, caller.Token.Login)
		}
		p := &Principal{Identity: tokenKind + caller.ID, Name: caller.Name, Caller: caller, Person: !token.IsService(c.in.View, caller)}
		if r != nil {
			p.sources = r.sources(caller.Policies)
		} else {
			p.addOwnSources("token", caller.ID)
		}
		return c.add(p)
	})
}

func (c *collector) addCertificates() error {
	return c.stored(access.CertificatesPrefix, func(caller *access.Caller) error {
		record, err := state.Read(c.tx, caller.Record, new(conclavev1.Certificate))
		if err != nil {
			return err
		}
		p := &Principal{Identity: certificateKind + caller.Name, Caller: caller, Person: !token.IsService(c.in.View, caller), environment: record.Environment}
		if p.inline, err = access.OfGrants(record.Grants); err != nil {
			return err
		}
		p.addOwnSources("certificate "+caller.ID, access.FirstSerial(caller.Record, c.in.Index(caller.Record)))
		return c.add(p)
	})
}

func (c *collector) addEntities() error {
	for path := range c.in.Scan(identity.EntitiesPrefix, "") {
		e, err := c.store.Identities.Find(c.tx, path[len(identity.EntitiesPrefix):])
		if e != nil {
			err = c.addEntity(e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addEntity adds the last login of each alias. If its role is unknown, the entity has only its own
// policies.
func (c *collector) addEntity(e *identity.Entity) error {
	roleUnknown, person := false, len(e.Aliases) == 0
	for _, a := range e.Aliases {
		_, m := c.store.Mounts.ByAccessor(c.in.View, a.Accessor)
		if m == nil {
			continue
		}
		person = person || c.isForPeople(m)
		declared := cmp.Or(m.Engine.Auth.Roles, new(engine.Roles))
		r := c.roles[m.Prefix+declared.Prefix+a.Metadata[declared.Metadata]]
		if r == nil {
			roleUnknown = roleUnknown || declared.Alias == nil || len(declared.Mappings) > 0
		} else if err := c.addLogin(r, e.ID, &peerv1.LoginRecord{Accessor: a.Accessor, Metadata: a.Metadata, Groups: a.Groups}); err != nil {
			return err
		}
	}
	if c.entities[e.ID] && !roleUnknown {
		return nil
	}
	p := &Principal{Identity: entityKind + e.Name, Person: person, Caller: &access.Caller{Entity: e.Access()}}
	if !roleUnknown {
		p.condition = "the entity has no login yet"
	}
	return c.add(p)
}

// addGroups adds the members of external groups who have not logged in yet.
func (c *collector) addGroups() (err error) {
	for _, m := range c.in.groups.External() {
		e := &access.Entity{Subject: new(policy.Subject)}
		for _, g := range m.Groups {
			e.Subject.Groups, e.Policies = append(e.Subject.Groups, g.Named), append(e.Policies, g.Policies...)
		}
		err = cmp.Or(err, c.add(&Principal{Identity: groupKind + m.Groups[0].Name, Name: c.nameOfGroup(m.Groups[0].ID), Person: true, Caller: &access.Caller{Entity: e}}))
	}
	return err
}

// Policies omits the roles that have expired.
func (p *Principal) Policies(now time.Time) []string {
	return slices.DeleteFunc(slices.Clone(p.Caller.AllPolicies()), func(name string) bool {
		role, _ := teams.RoleOf(p.home.View, name)
		return role.Expired(now)
	})
}
