package pki

import (
	"cmp"
	"crypto/x509"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/conclave-secrets/conclave/engine"
)

// graph has the issuers of all PKI mounts in a namespace. Requests share it until an issuer
// changes. It has no stored revocations, so revoking a leaf does not rebuild it.
type graph struct {
	members []*member
	byID    map[string]*member
	// The issuers by identity, normalized subject, key fingerprint and serial number.
	byCA, byName, byKey, bySerial map[string][]*node
	// history is byCA with the tombstones, and deletedByName has only those.
	history, deletedByName map[string][]*node
	// anyRetired saves most requests a second evaluation of their chain.
	anyRetired bool
}

// member is a mount in the graph.
type member struct {
	engine.Sibling
	nodes, tombstones []*node
	// identities maps a CAID to its identity, and caIDs is the reverse.
	identities map[string]string
	caIDs      map[string][]string
	// ends has the CAs that the mount knows as compromised or retired, by identity.
	ends map[string]caEnd
	// err is why some issuers are missing. It fails only the requests of this mount.
	err error
}

// node is an issuer of one mount. Its signature is verified once, when a request first needs it.
type node struct {
	*Issuer
	in *member
	// parents are the certificates of the CA that signed it. There are none if that CA is unknown.
	parents func() []*node
	// lastParents are the parents, or else their tombstones.
	lastParents func() []*node
	deleted     bool
}

// hierarchy is the graph as one request sees it. Issuers that the request adds can be missing.
type hierarchy struct {
	*graph
	call *engine.Call
	self *member
}

func loadHierarchy(call *engine.Call) (hierarchy, error) {
	if siblings := call.Options.Siblings; siblings != nil {
		shared, err := siblings.Shared(call, func(all []engine.Sibling) any { return newGraph(call, all) })
		if err != nil {
			return hierarchy{}, err
		}
		g := shared.(*graph)
		if self := g.byID[siblings.Self()]; self != nil { // a removed mount stays until its leases end
			return hierarchy{g, call, self}, self.err
		}
	}
	g, err := engine.Derived(call, catalogPath, func() (*graph, error) {
		g := newGraph(call, []engine.Sibling{{Read: func(call *engine.Call) *engine.Call { return call }}})
		return g, g.members[0].err
	})
	return hierarchy{g, call, g.members[0]}, err
}

func newGraph(call *engine.Call, mounts []engine.Sibling) *graph {
	g := &graph{byID: map[string]*member{}, byCA: map[string][]*node{}, byName: map[string][]*node{}, byKey: map[string][]*node{}, bySerial: map[string][]*node{}}
	g.history, g.deletedByName = map[string][]*node{}, map[string][]*node{}
	for _, sibling := range mounts {
		m := &member{Sibling: sibling, identities: map[string]string{}, caIDs: map[string][]string{}, ends: map[string]caEnd{}}
		g.members, g.byID[m.ID] = append(g.members, m), m
		inside := m.Read(call)
		c, err := readCatalog(inside)
		maps.Copy(m.identities, c.DeletedCas)
		m.err = err
		for _, e := range c.Issuers {
			i, err := loadIssuer(inside, e.Id)
			if err != nil {
				m.err = err
				continue
			}
			n, name, key := g.newNode(m, i), normalizedName(i.Cert.RawSubject), string(e.Fingerprint)
			m.nodes, m.identities[i.CA] = append(m.nodes, n), i.identity
			g.byCA[i.identity] = append(g.byCA[i.identity], n)
			g.byName[name] = append(g.byName[name], n)
			g.byKey[key] = append(g.byKey[key], n)
			g.bySerial[i.serial] = append(g.bySerial[i.serial], n)
			g.history[i.identity] = append(g.history[i.identity], n)
		}
		g.addTombstones(m, c)
		g.anyRetired = g.anyRetired || slices.ContainsFunc(slices.Concat(m.nodes, m.tombstones), (*node).GetRetired)
		for _, id := range slices.Sorted(maps.Keys(m.identities)) {
			m.caIDs[m.identities[id]] = append(m.caIDs[m.identities[id]], id)
		}
	}
	return g
}

func (g *graph) addTombstones(m *member, c catalog) {
	for _, key := range slices.Sorted(maps.Keys(c.DeletedSigners)) {
		if ca, ok := strings.CutPrefix(key, endPrefix); ok {
			e, err := c.end(ca)
			m.ends[ca], m.err, g.anyRetired = e, cmp.Or(m.err, err), g.anyRetired || e.retired
			continue
		}
		i, err := loadTombstone(c.DeletedSigners[key])
		if err != nil {
			m.err = err
			continue
		}
		n, name := g.newNode(m, i), normalizedName(i.Cert.RawSubject)
		n.deleted, m.tombstones, m.identities[i.CA] = true, append(m.tombstones, n), i.identity
		g.history[i.identity] = append(g.history[i.identity], n)
		g.deletedByName[name] = append(g.deletedByName[name], n)
	}
}

func (g *graph) newNode(m *member, i *Issuer) *node {
	n := &node{Issuer: i, in: m}
	n.parents = sync.OnceValue(func() []*node {
		if hasSigned(i.Cert, i.Cert) {
			return []*node{n}
		}
		for _, o := range m.visible(g.byName[normalizedName(i.Cert.RawIssuer)]) {
			if hasSigned(o.Cert, i.Cert) {
				return g.above(m, o.identity, i.Cert)
			}
		}
		return nil
	})
	n.lastParents = sync.OnceValue(func() []*node {
		if parents := n.parents(); len(parents) > 0 {
			return parents
		}
		return slices.DeleteFunc(m.visible(g.deletedByName[normalizedName(i.Cert.RawIssuer)]), func(o *node) bool { return !hasSigned(o.Cert, i.Cert) })
	})
	return n
}

// visible returns the issuers that can affect a mount: its own, and then those of mounts that hold
// their keys. Anyone can import or cross-sign a CA certificate, so other copies prove nothing.
func (m *member) visible(all []*node) (out []*node) {
	for _, n := range all {
		if n.in == m {
			out = append(out, n)
		}
	}
	for _, n := range all {
		if n.in != m && n.KeyId != "" {
			out = append(out, n)
		}
	}
	return out
}

// above returns the certificates of a CA that can follow one that it has signed in a chain.
func (g *graph) above(m *member, ca string, signed *x509.Certificate) []*node {
	return slices.DeleteFunc(m.visible(g.byCA[ca]), func(n *node) bool { return !sameKeyID(n.Cert, signed) })
}

// equivalents returns the certificates that can replace one in a chain, including itself.
func (g *graph) equivalents(n *node) []*node {
	all := g.above(n.in, n.identity, &x509.Certificate{AuthorityKeyId: n.Cert.SubjectKeyId})
	if !slices.Contains(all, n) {
		all = append(all, n)
	}
	return all
}

// holders returns a mount, followed by the others that have or had the key of a CA.
func (g *graph) holders(m *member, ca string) []*member {
	all := []*member{m}
	for _, n := range g.history[ca] {
		if n.KeyId != "" && !slices.Contains(all, n.in) {
			all = append(all, n.in)
		}
	}
	return all
}

func (n *node) isRoot() bool { return len(n.parents()) == 1 && n.parents()[0] == n }

// isLast reports whether a chain ends at the issuer.
func (n *node) isLast() bool { return n.isRoot() || len(n.parents()) == 0 }

// successor returns the issuer that a rotation has created to replace this one, or nil. The
// cross-signed certificate of a root's successor does not replace it.
func (n *node) successor() *node {
	for _, o := range n.in.nodes {
		if n.NextKeyId != "" && o.KeyId == n.NextKeyId && o.RevokedAt == 0 && (o.isRoot() || !n.isRoot()) {
			return o
		}
	}
	return nil
}

// lineage returns the issuers and all that are above them, nearest first. It does not continue
// past an issuer that keep rejects.
func lineage(start []*node, keep func(*node) bool) []*node {
	return climb(start, keep, func(n *node) []*node { return n.parents() })
}

// ancestry is a whole lineage that continues through tombstones.
func ancestry(start []*node) []*node {
	return climb(start, anyNode, func(n *node) []*node { return n.lastParents() })
}

func climb(start []*node, keep func(*node) bool, up func(*node) []*node) (all []*node) {
	for queue := slices.Clone(start); len(queue) > 0; queue = queue[1:] {
		if n := queue[0]; !slices.Contains(all, n) && keep(n) {
			all, queue = append(all, n), append(queue, up(n)...)
		}
	}
	return all
}

func anyNode(*node) bool { return true }

// ofCA matches the certificates of the same CA.
func (n *node) ofCA(o *node) bool { return o.identity == n.identity }

// signers returns the issuers whose keys the mount has.
func (m *member) signers() []*node {
	return slices.DeleteFunc(slices.Clone(m.nodes), func(n *node) bool { return n.KeyId == "" })
}

// below returns the mounts with a signer that matches, or is below an issuer that does.
func (g *graph) below(match func(*node) bool) []*member {
	return slices.DeleteFunc(slices.Clone(g.members), func(m *member) bool { return !slices.ContainsFunc(ancestry(m.signers()), match) })
}

func (h hierarchy) node(i *Issuer) *node {
	for _, n := range h.byCA[i.identity] {
		if n.in == h.self && n.Id == i.Id && n.Cert.Equal(i.Cert) {
			return n
		}
	}
	return h.newNode(h.self, i)
}

// loadNode is LoadIssuer with the hierarchy.
func loadNode(call *engine.Call, ref string) (hierarchy, *node, error) {
	i, err := LoadIssuer(call, ref)
	if err != nil {
		return hierarchy{}, nil, err
	}
	h, err := loadHierarchy(call)
	if err != nil {
		return h, nil, err
	}
	return h, h.node(i), nil
}

// callTo returns a call to a mount. Only the request's own sees buffered changes.
func (h hierarchy) callTo(m *member) *engine.Call {
	if m == h.self {
		return h.call
	}
	return m.Read(h.call)
}

// from returns the hierarchy as a mount sees it, without guarding what is read.
func (h hierarchy) from(m *member) hierarchy { return hierarchy{h.graph, m.Read(h.call), m} }

// label names an issuer in messages.
func (h hierarchy) label(n *node) string {
	if n.in == h.self {
		return n.label()
	}
	return n.in.Path + "/" + issuerPrefix + n.label()
}
