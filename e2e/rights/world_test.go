//go:build accept && linux

package rights

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// longest is how long a token lives when nothing else is said, and at most.
const longest = 32 * 24 * time.Hour

// epoch is when each cluster is made.
var epoch = time.Now().Truncate(time.Second)

// world is what a cluster knows, as the documentation has it.
type world struct {
	now          time.Duration // since the epoch
	spaces       map[string]*space
	tokens       map[string]*token
	certificates map[string]*certificate
	entities     map[string]*entity
	// mutant names a rule that this world gets wrong, to see whether that is noticed.
	mutant string
}

// space is a namespace. The root one has the name "".
type space struct {
	locked     bool
	policies   map[string]policy
	secrets    map[string]string // the environment of each
	roles      map[string]*role  // of approle
	tokenRoles map[string]*role
	groups     map[string]*group
}

func newWorld(mutant string) *world {
	w := &world{mutant: mutant, spaces: map[string]*space{}, tokens: map[string]*token{}, certificates: map[string]*certificate{}, entities: map[string]*entity{}}
	w.spaces[""] = newSpace()
	return w
}

func newSpace() *space {
	return &space{
		policies: map[string]policy{"default": usualPolicy}, secrets: map[string]string{},
		roles: map[string]*role{}, tokenRoles: map[string]*role{}, groups: map[string]*group{},
	}
}

// usualPolicy is the policy default: all tokens have it, unless they are made without.
var usualPolicy = policy{rules: []rule{
	{path: "auth/token/lookup-self", can: read},
	{path: "auth/token/renew-self", can: update},
	{path: "auth/token/revoke-self", can: update},
	{path: "sys/policies/why-self", can: read},
	{path: "sys/policies/paths-self", can: read},
	{path: "sys/capabilities-self", can: update},
	{path: "sys/internal/ui/resultant-acl", can: read},
	{path: "sys/tools/hash", can: update},
	{path: "sys/tools/hash/*", can: update},
	{path: "identity/lookup/self", can: read},
	{path: "cubbyhole/*", can: create | read | update | remove | list},
	{path: "sys/wrapping/*", can: update},
}}.stored()

// terms are what tokens are like, as who makes one or a role says.
type terms struct {
	policies []string
	// bare tokens lack the policy default.
	bare bool
	// fixed tokens cannot be renewed, and batch tokens are not stored either.
	fixed, batch  bool
	uses          int
	ttl, max      time.Duration
	explicit      time.Duration
	period        time.Duration
	networks      []string
	certificate   string
	orphan        bool
	allowed, keep []string // policies that a token role gives, and those that it does not
}

// role makes tokens: a role of approle, or a token role.
type role struct {
	terms
	// token says that it is a token role.
	token bool
	gone  bool
}

// token is a token that was made, whether or not it still works.
type token struct {
	terms
	space string
	// A token ends with what it was made with: each of these that there is.
	parent *token
	maker  *certificate
	bond   *certificate
	role   *role
	entity *entity
	// said are the aliases of external groups that the auth method has put it into.
	said []string
	// limited tokens end when no use is left.
	limited bool
	revoked bool
	// listed says that the token role gave the policies of a list.
	listed bool
	made   time.Duration
	ends   time.Duration
	// asked is what the call said that made it.
	asked terms
}

func (w *world) works(t *token) bool {
	switch {
	case t.revoked, w.now >= t.ends, t.limited && t.uses == 0:
		return false
	case t.parent != nil && !w.works(t.parent):
		return w.broken("a token outlives its parent")
	case t.maker != nil && !w.valid(t.maker):
		return w.broken("a token outlives the certificate that made it")
	case t.bond != nil && t.bond.revoked && !w.broken("a revoked certificate goes with its token"):
		return false
	case t.role != nil && t.role.gone:
		return w.broken("a token outlives its role")
	case t.entity != nil && t.entity.gone:
		return w.broken("a token outlives its entity")
	}
	return true
}

// lost are the policies of a token that its role or its parent no longer has.
func (w *world) lost(t *token) []string {
	return slices.DeleteFunc(slices.Clone(t.policies), func(p string) bool {
		withParent := t.parent != nil && !t.listed && slices.Contains(w.lost(t.parent), p)
		return !withParent && t.role.stillGives(t, p) || w.broken("tokens keep a removed policy")
	})
}

func (r *role) stillGives(t *token, p string) bool {
	switch {
	case r == nil:
		return true
	case !r.token:
		return slices.Contains(r.policies, p) || p == "default" && !r.bare
	}
	return r.gives(p) && (p == "default" || !t.listed || r.allowed != nil)
}

// without returns a token that lacks some policies.
func (t token) without(policies ...string) *token {
	t.policies = slices.DeleteFunc(slices.Clone(t.policies), func(p string) bool { return slices.Contains(policies, p) })
	return &t
}

// certificate is one that the cluster has issued.
type certificate struct {
	// operator without policies may do everything.
	operator bool
	policies []string
	grants   []rule
	ends     time.Duration
	revoked  bool
}

func (w *world) valid(c *certificate) bool { return !c.revoked && w.now < c.ends }

type entity struct {
	space    string
	name     string
	metadata map[string]string
	policies []string
	aliases  map[string]string // by auth method
	disabled bool
	gone     bool
}

type group struct {
	policies []string
	metadata map[string]string
	entities []*entity
	groups   []string
	// alias is the name by which an auth method knows an external group, "" for an internal one.
	alias string
}

// groups are those of an entity: the ones that it is in itself, and all that have one of these as a
// member.
func (w *world) groups(e *entity, said []string) (all []string) {
	in := w.spaces[e.space].groups
	for _, name := range sorted(in) {
		g := in[name]
		if g.alias != "" && e.aliases["people"] != "" && slices.Contains(said, g.alias) || slices.Contains(g.entities, e) {
			all = append(all, name)
		}
	}
	for i := 0; i < len(all); i++ {
		for _, name := range sorted(in) {
			if slices.Contains(in[name].groups, all[i]) && !slices.Contains(all, name) && !w.broken("groups in groups count for nothing") {
				all = append(all, name)
			}
		}
	}
	return all
}

// who makes a call: by a token or a certificate, or as the operator who may do everything.
type who struct {
	token, certificate string
	from               string
}

func (o who) String() string {
	var b strings.Builder
	if o.token != "" {
		b.WriteString("as " + o.token + " ")
	}
	if o.certificate != "" {
		b.WriteString("with " + o.certificate + " ")
	}
	if o.from != "" {
		b.WriteString("from " + o.from + " ")
	}
	return b.String()
}

// there says whether whoever calls has been there at all.
func (w *world) there(o who) bool {
	return (o.token == "" || w.tokens[o.token] != nil) && (o.certificate == "" || w.certificates[o.certificate] != nil)
}

// caller is somebody whom the cluster knows at this moment.
type caller struct {
	root  bool
	space string
	rules []rule
	// former are the rules of a token with the policies that it has lost. Both must allow a call.
	former []rule
	// names are the policies of the token or certificate itself.
	names       []string
	token       *token
	certificate *certificate
}

// enter finds out who calls. It counts as one use of the token, whatever comes of it.
func (w *world) enter(o who, at string) (c caller, ok bool) {
	open := true
	for in := at; open && in != ""; in = in[:max(0, strings.LastIndexByte(in, '/'))] {
		open = w.spaces[in] != nil && (!w.spaces[in].locked || w.broken("locked namespaces answer"))
	}
	if o.token == "" {
		c, ok = w.enterWithCertificate(o)
		return c, ok && open
	}
	t := w.tokens[o.token]
	if _, reached := seen(t.space, at, ""); !reached || !w.works(t) {
		return c, false
	}
	if len(t.networks) > 0 && !within(t.networks, o.from) && !w.broken("networks count for nothing") {
		return c, false
	}
	if t.certificate != "" && t.certificate != o.certificate && !w.broken("a bound token needs no certificate") {
		return c, false
	}
	if bond := w.certificates[o.certificate]; t.certificate != "" && bond != nil && !w.valid(bond) && !w.broken("a revoked certificate goes with its token") {
		return c, false
	}
	if t.entity != nil && t.entity.disabled && !w.broken("disabled entities go on") {
		return c, false
	}
	if t.limited {
		t.uses--
	}
	kept := t.without(w.lost(t)...)
	return caller{space: t.space, rules: w.rules(kept, t.entity), former: w.rules(t, t.entity), names: kept.policies, token: t}, open
}

func (w *world) enterWithCertificate(o who) (c caller, ok bool) {
	if o.certificate == "" {
		return caller{root: true}, true
	}
	own := w.certificates[o.certificate]
	if !w.valid(own) {
		return c, false
	}
	c = caller{names: own.policies, certificate: own, rules: slices.Clone(own.grants), root: own.operator && own.policies == nil}
	for _, name := range own.policies {
		c.rules = append(c.rules, w.expand("", name, nil, nil)...)
	}
	c.former = c.rules
	return c, true
}

// policiesOf are all policies that a token has: its own, and those of its entity and its entity's
// groups.
func (w *world) policiesOf(t *token, e *entity) []string {
	names := slices.Clone(t.policies)
	if e != nil {
		names = append(names, e.policies...)
		for _, name := range w.groups(e, t.said) {
			names = append(names, w.spaces[e.space].groups[name].policies...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (w *world) rules(t *token, e *entity) (all []rule) {
	for _, name := range w.policiesOf(t, e) {
		all = append(all, w.expand(t.space, name, e, t.said)...)
	}
	return all
}

// expand fills in the templates of a policy for a caller.
func (w *world) expand(at, name string, e *entity, said []string) (all []rule) {
	for _, r := range w.spaces[at].policies[name].rules {
		start, rest, ok := strings.Cut(r.path, "{{")
		if !ok {
			all = append(all, r)
			continue
		}
		template, rest, _ := strings.Cut(rest, "}}")
		value := w.value(template, e, said)
		if value == "" {
			continue
		}
		if strings.ContainsAny(value, "*+/,") && !w.broken("values widen templates") {
			r.can, value = deny, strings.NewReplacer("*", "\x00", "+", "\x00").Replace(value)
		}
		r.path = start + value + rest
		all = append(all, r)
	}
	return all
}

// value is what a template stands for, "" when that is not known.
func (w *world) value(template string, e *entity, said []string) string {
	if e == nil {
		return ""
	}
	switch parts := strings.Split(template, "."); {
	case template == "identity.entity.name":
		return e.name
	case strings.HasPrefix(template, "identity.entity.metadata."):
		return e.metadata[parts[3]]
	case strings.HasPrefix(template, "identity.entity.aliases."):
		return e.aliases[parts[3]]
	case strings.HasPrefix(template, "identity.groups.names."):
		if slices.Contains(w.groups(e, said), parts[3]) {
			return w.spaces[e.space].groups[parts[3]].metadata[parts[5]]
		}
	}
	return ""
}

// seen is a path as somebody from another namespace names it: those beside and above theirs they do
// not reach.
func seen(home, at, path string) (string, bool) {
	if home == at {
		return path, true
	}
	if home != "" {
		below, ok := strings.CutPrefix(at, home+"/")
		return below + "/" + path, ok
	}
	return at + "/" + path, true
}

// may says whether a caller is allowed something in a namespace.
func (w *world) may(c caller, at string, a ask) bool {
	if c.root {
		return true
	}
	path, ok := seen(c.space, at, a.path)
	a.path = path
	return ok && w.allows(c.rules, a) && w.allows(c.former, a)
}

// usual is where calls come from when nothing is said.
const usual = "10.0.0.1"

func within(networks []string, from string) bool {
	if from == "" {
		from = usual
	}
	address := netip.MustParseAddr(from)
	return slices.ContainsFunc(networks, func(n string) bool { return netip.MustParsePrefix(n).Contains(address) })
}

// narrower says whether each of some networks lies in one of others.
func narrower(networks, wide []string) bool {
	return len(wide) == 0 || len(networks) > 0 && !slices.ContainsFunc(networks, func(n string) bool {
		p := netip.MustParsePrefix(n)
		return !slices.ContainsFunc(wide, func(o string) bool {
			q := netip.MustParsePrefix(o)
			return q.Bits() <= p.Bits() && q.Contains(p.Addr())
		})
	})
}

func sorted[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
