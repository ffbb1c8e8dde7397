// Package effective answers who has access to which secret.
//
// It builds the ACL of every way to authenticate with the code that requests use, and asks those
// ACLs. Secrets that the same rules match form a class, which is evaluated once
// (docs/internals/design/governance.md#effective-access).
package effective

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
)

// Store evaluates access. Set all fields.
type Store struct {
	Mounts     *mount.Router
	Inventory  *inventory.Store
	Policies   *access.Policies
	Identities *identity.Store
	Tokens     *token.Store
	Sharing    *sharing.Store
	Readers    *readers.Store
	Guard      *guard.Guard
	People     people.Directory
}

// Graph is the access within a namespace and all below it, in one state. Its paths are relative to
// that namespace. It belongs to one goroutine, which must keep the keys in use.
type Graph struct {
	Now time.Time
	// Spaces are the open namespaces, each after its parent, and Closed the paths of the others.
	Spaces     []*Space
	Closed     []string
	Principals []*Principal
	NotCovered []string

	store       *Store
	receivers   map[string][]*Principal // by sharing.ReceiverIDs
	inventories []mountSecrets          // nil until byMount is called
}

// Space is a namespace in a graph.
type Space struct {
	inventory.Space

	parent *Space
	mounts map[string]*mount.Mount
	groups *identity.Table
	// holders has the principals of each ACL in rules.
	rules   *policy.Set
	holders [][]*Principal
	// roles has the principals of each auth role and token role, by its path.
	roles map[string][]*Principal
	// administrators can assign any policy here.
	administrators []escalation
	// disposers can move or delete a mount, or under the key nil, delete the namespace.
	disposers map[*mount.Mount][]disposer
	shares    map[string][]sharing.Share // by secret
}

// Name is the path of the namespace in the graph.
func (in *Space) Name() string { return strings.TrimSuffix(in.Prefix, "/") }

// Graph evaluates a namespace and all below it.
func (s *Store) Graph(v *state.View, now time.Time) (*Graph, error) {
	g := &Graph{Now: now, store: s, receivers: map[string][]*Principal{}, Spaces: []*Space{{Space: inventory.Space{View: v}}}}
	for i := 0; i < len(g.Spaces); i++ {
		for _, add := range []func(*Space) error{g.open, g.addChildren, g.addPrincipals, g.addEscalations} {
			if err := add(g.Spaces[i]); err != nil {
				return nil, err
			}
		}
	}
	if v.Namespace() != "" {
		g.omit("Identities of parent namespaces are not listed.")
	}
	for _, path := range g.Closed {
		g.omit("The namespace %s is sealed or locked.", path)
	}
	if slices.ContainsFunc(g.Spaces, func(in *Space) bool { return in.Count(state.SchedulesPrefix) > 0 }) {
		g.omit("Only 'conclave access who' shows what the workers of rotation schedules receive.")
	}
	g.omit(BatchTokens)
	return g, nil
}

func (g *Graph) omit(format string, args ...any) {
	g.NotCovered = append(g.NotCovered, fmt.Sprintf(format, args...))
}

func (g *Graph) open(in *Space) error {
	table, err := g.store.Mounts.Table(in.View)
	if err != nil {
		return err
	}
	in.mounts, in.roles, in.shares = table.ByPath, map[string][]*Principal{}, map[string][]sharing.Share{}
	for _, e := range table.Record.Entries {
		if m := in.mounts[e.Mount.Path]; m == nil || !declaresRoles(m) {
			g.omit("The mount %s%s is not fully covered: this version cannot list its roles.", in.Prefix, e.Mount.Path)
		}
	}
	if in.groups, err = g.store.Identities.Groups(in.View); err != nil {
		return err
	}
	shares, err := g.store.Sharing.Active(in.View, g.Now)
	for _, share := range shares {
		in.shares[share.Secret] = append(in.shares[share.Secret], share)
	}
	return err
}

func declaresRoles(m *mount.Mount) bool {
	if m.Method {
		return m.Engine.Auth.Roles != nil && m.Engine.Auth.Terms != nil
	}
	c := m.Engine.Credentials
	return c != nil && (c.Leased == nil || c.RolePrefix != "")
}

func (g *Graph) addChildren(in *Space) error {
	for path := range in.Scan(state.NamespacesPrefix, "") {
		name := in.Prefix + path[len(state.NamespacesPrefix):]
		record, err := state.Read(in.Begin(false), path, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		v, open := in.In(record.Id)
		if open && v.Deleting() {
			continue
		}
		if at, err := state.Within(g.Spaces[0].View, name); !open || err != nil || at.Closed != nil {
			g.Closed = append(g.Closed, name)
		} else {
			g.Spaces = append(g.Spaces, &Space{Space: inventory.Space{View: v, Prefix: name + "/"}, parent: in})
		}
	}
	return nil
}

// sortedMounts yields the mounts by path.
func (in *Space) sortedMounts(yield func(string, *mount.Mount) bool) {
	for _, path := range slices.Sorted(maps.Keys(in.mounts)) {
		if !yield(path, in.mounts[path]) {
			return
		}
	}
}

// pathFrom returns a path of the namespace as the policies of home write it.
func (in *Space) pathFrom(home *Space, path string) string {
	return in.Prefix[len(home.Prefix):] + path
}

// candidates yields the principals that may have a permission on a path, grouped by their ACL, and
// the path to ask that ACL about.
func (in *Space) candidates(path string) iter.Seq2[[]*Principal, string] {
	return func(yield func([]*Principal, string) bool) {
		for home := in; home != nil; home = home.parent {
			for _, sample := range home.rules.Samples(in.pathFrom(home, path)) {
				for _, i := range home.rules.Candidates(sample) {
					if !yield(home.holders[i], sample) {
						return
					}
				}
			}
		}
	}
}
