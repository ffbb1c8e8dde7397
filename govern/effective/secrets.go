package effective

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// kinds is a set of kinds of access.
type kinds uint8

const (
	read kinds = 1 << iota
	use
	change
	// relabel is no access by itself.
	relabel
)

func (k kinds) names() (all []string) {
	for i, name := range []string{"read", "use", "change"} {
		if k&(1<<i) != 0 {
			all = append(all, name)
		}
	}
	return all
}

// Secret is a stored secret, a key, an issuer, or a role that issues credentials.
type Secret struct {
	// Path is relative to the graph, and Labels include the inherited ones.
	Path string
	engine.Labels
	// Deleted says that the newest version is deleted.
	Deleted bool

	in *Space
	// mount is nil for an API path that names no secret.
	mount *mount.Mount
	name  string
	// pinned is the environment that policies see.
	pinned string
	// common is engine.Grants.Shared.
	common bool
	// others counts the further secrets that a sample stands for. OthersRead has the records of
	// those among them that have readers.
	others     int
	othersRead []string
}

// Local is the path in the secret's namespace.
func (s *Secret) Local() string { return s.Path[len(s.in.Prefix):] }

// Namespace is the path of the secret's namespace in the graph.
func (s *Secret) Namespace() string { return s.in.Name() }

// Mount returns the path and type of the secret's mount.
func (s *Secret) Mount() (path, engineType string) {
	return strings.TrimSuffix(s.Local(), "/"+s.name), s.mount.Engine.Type
}

func (s *Secret) record() string { return s.mount.Prefix + s.name }

// way is a request that gives access. Its path is relative to the secret's namespace.
type way struct {
	access     kinds
	capability policy.Capability
	path       string
	// standsFor is engine.Permission.StandsFor, relative like path.
	standsFor string
}

// ways returns none for an entry of the inventory that holds nothing secret, such as an issued
// certificate.
func (s *Secret) ways() (all []way, err error) {
	if s.mount == nil {
		path := s.Local()
		return []way{
			{read, policy.Read, path, ""},
			{change, policy.Create, path, ""},
			{change, policy.Update, path, ""},
			{change, policy.Patch, path, ""},
			{change, policy.Delete, path, ""},
		}, nil
	}
	g, err := s.grants()
	base := strings.TrimSuffix(s.Local(), s.name)
	for i, permissions := range [...][]engine.Permission{g.Read, g.Use, g.Change, g.Relabel} {
		for _, p := range permissions {
			w := way{access: 1 << i, capability: access.CapabilityOf(p.Verb), path: base + p.Path}
			if p.StandsFor != "" {
				w.standsFor = base + p.StandsFor
			}
			all = append(all, w)
		}
	}
	return all, err
}

func (s *Secret) grants() (engine.Grants, error) {
	return s.mount.Engine.Grants(s.in.Begin(false).Below(s.mount.Prefix), s.name)
}

func (s *Secret) isRole() bool {
	prefix := s.mount.Engine.Credentials.RolePrefix
	return prefix != "" && strings.HasPrefix(s.name, prefix)
}

// newSecret returns nil if no request gives access to the name.
func newSecret(in *Space, path string, m *mount.Mount, name string) (*Secret, error) {
	s := &Secret{Path: in.Prefix + path, in: in, mount: m, name: name}
	g, err := s.grants()
	if err != nil || len(g.Read)+len(g.Use)+len(g.Change) == 0 {
		return nil, err
	}
	if s.isRole() && len(g.Read) > 0 { // labels belong to the path that issues a lease
		name = g.Read[0].Path
	}
	if labels := m.Engine.Credentials.Labels; labels != nil {
		s.Labels, err = labels(in.Begin(false).Below(m.Prefix), name)
	}
	if inventory.Pinnable(m) {
		s.pinned = s.Environment
	}
	x := in.Index(s.record())
	s.Labels, s.common, s.Deleted = s.Or(m.Options.Inherited()), g.Shared, x != nil && x.Gone
	return s, err
}

// IgnoreIndex makes the graph evaluate each of its secrets, so that a test can compare that result
// with the indexed one.
func (g *Graph) IgnoreIndex() error {
	g.inventories = make([]mountSecrets, 1)
	for s, err := range g.secretsAfter("") {
		if err != nil {
			return err
		}
		g.inventories[0].secrets = append(g.inventories[0].secrets, s)
	}
	return nil
}

// secretsAfter yields the secrets whose paths follow the given one, in order.
func (g *Graph) secretsAfter(after string) iter.Seq2[*Secret, error] {
	spaces := map[string]*Space{} // by the path of a mount in the graph, with a slash
	for _, in := range g.Spaces {
		for path, m := range in.mounts {
			if start := in.Prefix + path + "/"; hasSecrets(m) && (start > after || strings.HasPrefix(after, start)) {
				spaces[start] = in
			}
		}
	}
	return func(yield func(*Secret, error) bool) {
		for _, start := range slices.Sorted(maps.Keys(spaces)) {
			in := spaces[start]
			base := start[len(in.Prefix):]
			m := in.mounts[strings.TrimSuffix(base, "/")]
			for name := range namesIn(in, m, max(after, start)[len(start):]) {
				if s, err := newSecret(in, base+name, m, name); (s != nil || err != nil) && !yield(s, err) {
					return
				}
			}
		}
	}
}

func hasSecrets(m *mount.Mount) bool { return m != nil && m.Secrets() && m.Engine.Credentials != nil }

func namesIn(in *Space, m *mount.Mount, after string) iter.Seq[string] {
	c, tx := m.Engine.Credentials, in.Begin(false).Below(m.Prefix)
	scan := c.Scan
	if scan == nil {
		scan = engine.NamesBelow()
	}
	if c.RolePrefix == "" {
		return scan(tx, after)
	}
	names := slices.AppendSeq(slices.Collect(scan(tx, after)), engine.NamesBelow(c.RolePrefix)(tx, after))
	slices.Sort(names)
	return slices.Values(names)
}

// find returns the secret with a path of the inventory, or the one that an API path reads. Other
// paths stand for themselves.
func (g *Graph) find(in *Space, path string) (*Secret, error) {
	m, name := g.store.Mounts.Of(in.View, path)
	if m == nil {
		return nil, g.store.Mounts.NoRoute(in.View, engine.Read, path)
	}
	literal := &Secret{Path: in.Prefix + path, in: in}
	if !hasSecrets(m) || name == "" {
		return literal, nil
	}
	base := strings.TrimSuffix(path, name)
	if in.Index(m.Prefix+name) == nil {
		t := g.store.Mounts.Watched(in.View, engine.Read, path)
		switch {
		case t != nil && t.Route.Reveals != nil:
			name = t.Route.Reveals.Record + t.Rest
		case g.store.Mounts.Misplaced(in.View, path) == "":
			return literal, nil
		}
	}
	s, err := newSecret(in, base+name, m, name)
	return cmp.Or(s, literal), err
}

// appendClass appends a key that secrets share if all principals have the same access to them.
func (s *Secret) appendClass(key []byte, ways []way) []byte {
	for _, text := range [...]string{s.in.Prefix, s.mount.Prefix, s.pinned, s.Environment} {
		key = append(append(key, text...), 0)
	}
	key = strconv.AppendBool(key, s.needsApproval())
	key = strconv.AppendBool(key, guard.Requirements(s.in.View, []mount.Subject{{View: s.in.View, Mount: s.mount, Name: s.name, Action: impact.Change}}) != nil)
	if s.common || s.in.shares[s.Local()] != nil {
		key = append(key, s.name...)
	}
	for _, w := range ways {
		key = append(key, 0, byte(w.access), byte(w.capability))
		for home := s.in; home != nil; home = home.parent {
			for _, sample := range home.rules.Samples(s.in.pathFrom(home, w.path)) {
				key = home.rules.AppendSignature(key, sample)
			}
		}
	}
	return key
}

// eachClass visits the selected secrets, grouped by who has access to them.
func (g *Graph) eachClass(all []*Secret, selected func(*Secret) bool, visit func([]*Secret, []hit) error) error {
	type class struct {
		secrets []*Secret
		ways    []way
	}
	var classes []*class
	var key []byte
	byKey := map[string]*class{}
	for _, s := range all {
		if !selected(s) {
			continue
		}
		ways, err := s.ways()
		if err != nil {
			return err
		}
		key = s.appendClass(key[:0], ways)
		c := byKey[string(key)]
		if c == nil {
			c = &class{ways: ways}
			byKey[string(key)], classes = c, append(classes, c)
		}
		c.secrets = append(c.secrets, s)
	}
	for _, c := range classes {
		if err := visit(c.secrets, g.hits(c.secrets[0], c.ways)); err != nil {
			return err
		}
	}
	return nil
}
