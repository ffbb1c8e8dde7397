package effective

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
)

// mountSecrets has the index of a KV mount, or the secrets of another mount. Those include roles,
// which the index lacks.
type mountSecrets struct {
	in    *Space
	mount *mount.Mount
	// start is the path of the mount in its namespace, with a slash.
	start   string
	table   *inventory.Table
	secrets []*Secret
}

// byMount returns the mounts in the order of their secrets' paths.
func (g *Graph) byMount() ([]mountSecrets, error) {
	if g.inventories != nil {
		return g.inventories, nil
	}
	all := []mountSecrets{}
	for _, in := range g.Spaces {
		for path, m := range in.mounts {
			if !hasSecrets(m) {
				continue
			}
			x, err := g.secretsOf(in, m, path)
			if err != nil {
				return nil, err
			}
			all = append(all, x)
		}
	}
	slices.SortFunc(all, func(a, b mountSecrets) int { return strings.Compare(a.in.Prefix+a.start, b.in.Prefix+b.start) })
	g.inventories = all
	return all, nil
}

func (g *Graph) secretsOf(in *Space, m *mount.Mount, path string) (x mountSecrets, err error) {
	if x = (mountSecrets{in: in, mount: m, start: path + "/"}); inventory.IsKV(m) {
		if x.table, err = g.store.Inventory.Table(in.View, m, path, g.Now); err == nil {
			x.table = x.table.WithPlanned()
		}
		return x, err
	}
	for name := range namesIn(in, m, "") {
		s, err := newSecret(in, x.start+name, m, name)
		if err != nil {
			return x, err
		}
		if s != nil {
			x.secrets = append(x.secrets, s)
		}
	}
	return x, nil
}

func (x *mountSecrets) secretOf(r *inventory.Row) *Secret {
	t := r.Traits
	return &Secret{Path: x.in.Prefix + x.start + r.Name, Labels: t.Labels, Deleted: t.Deleted, in: x.in, mount: x.mount, name: r.Name, pinned: t.Exact.Environment}
}

// Tally counts the secrets whose labels pass a test, and returns the first of them. It omits
// secrets without a readable version.
func (g *Graph) Tally(test func(engine.Labels) bool, limit int) (count int, first []*Secret, err error) {
	all, err := g.byMount()
	for _, x := range all {
		if x.table != nil {
			n, rows := x.table.Tally(func(t *inventory.Traits) bool { return !t.FullyDeleted() && test(t.Labels) }, limit-len(first))
			count += n
			for _, r := range rows {
				first = append(first, x.secretOf(r))
			}
		}
		for _, s := range x.secrets {
			if s.Deleted || !test(s.Labels) {
				continue
			}
			if count++; len(first) < limit {
				first = append(first, s)
			}
		}
	}
	return count, first, err
}

// samples returns secrets sorted by path. For each one that it omits, it has an earlier one with
// the same owner and environment that the same principals reach. Only if counted is true, it visits
// the omitted ones, and notes them in their sample.
func (g *Graph) samples(counted bool) (samples []*Secret, err error) {
	all, err := g.byMount()
	for i := 0; i < len(all) && err == nil; i++ {
		samples, err = all[i].appendSamples(samples, counted)
	}
	return samples, err
}

func (x *mountSecrets) appendSamples(samples []*Secret, counted bool) (_ []*Secret, err error) {
	if x.table == nil {
		return append(samples, x.secrets...), nil
	}
	region := new(inventory.Region)
	if region.Distinguishes, err = x.distinguisher(); err != nil {
		return nil, err
	}
	type key struct{ region, owner, environment, pinned string }
	taken := map[key]*Secret{}
	keyOf := func(t *inventory.Traits) key { return key{region.Key(), t.Owner, t.Environment, t.Exact.Environment} }
	isNeeded := func(g *inventory.Group) inventory.Match {
		if _, whole := region.Enter(g); !whole {
			return inventory.Some
		}
		return inventory.AllIf(counted || taken[keyOf(g.Traits)] == nil)
	}
	for g := range x.table.Rows("", isNeeded) {
		s := taken[keyOf(g.Traits)]
		if s == nil {
			s = x.secretOf(g.First)
			taken[keyOf(g.Traits)], samples = s, append(samples, s)
			continue
		}
		s.others++
		if record := x.mount.Prefix + g.First.Name; x.in.Index(readers.Prefix+record) != nil {
			s.othersRead = append(s.othersRead, record)
		}
	}
	return samples, nil
}

// CountOwned counts the secrets of an owner, including deleted ones; see Secret.HasOwner.
func (g *Graph) CountOwned(owner string) (count uint32, err error) {
	samples, err := g.samples(true)
	return countOf(slices.DeleteFunc(samples, func(s *Secret) bool { return !s.HasOwner(owner) })), err
}

func countOf(samples []*Secret) (count uint32) {
	for _, s := range samples {
		count += uint32(1 + s.others)
	}
	return count
}

// distinguisher returns inventory.Region.Distinguishes for the policies and shares of all
// principals.
func (x *mountSecrets) distinguisher() (func(prefix string) bool, error) {
	const name = "a/b"
	ways, err := x.secretOf(&inventory.Row{Name: name, Traits: new(inventory.Traits)}).ways()
	var endpoints []string
	for _, w := range ways {
		for _, path := range []string{w.path, cmp.Or(w.standsFor, w.path)} {
			endpoint, ends := strings.CutSuffix(path, name)
			if !ends || strings.Contains(endpoint, engine.AnySegment) {
				return func(string) bool { return true }, err
			}
			if !slices.Contains(endpoints, endpoint) {
				endpoints = append(endpoints, endpoint)
			}
		}
	}
	shared := slices.Sorted(maps.Keys(x.in.shares))
	return func(prefix string) bool {
		for home := x.in; home != nil; home = home.parent {
			if slices.ContainsFunc(endpoints, func(endpoint string) bool { return home.rules.Distinguishes(x.in.pathFrom(home, endpoint+prefix)) }) {
				return true
			}
		}
		i, _ := slices.BinarySearch(shared, x.start+prefix)
		return i < len(shared) && strings.HasPrefix(shared[i], x.start+prefix)
	}, err
}
