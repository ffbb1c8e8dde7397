package inventory

import (
	"crypto/sha256"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// piece is how many rows an update computes before it drains the feed and notices a seal.
	piece = 1024
	// retryDamaged is how long a row stays valid if a record cannot be read, in seconds.
	retryDamaged = 60
	// spare is how many obsolete traits or dependents any mount may keep.
	spare = 4096
)

// update brings the index of one mount to the node's latest state. The view of a request would not
// do, because the index can be beyond it.
type update struct {
	*Store
	*mountIndex
	now time.Time
	// postpones reports whether loading all rows is left to the background.
	postpones func() bool

	source source
	view   *state.View
	// traced reports its reads to noteRead. Name is the credential that is being loaded.
	traced  *state.Tx
	name    string
	values  [][]byte
	scratch Traits
}

var (
	errMountChanged = fault.New(fault.Unavailable, "a mount was moved or removed during the request; try again")
	errClosed       = fault.New(fault.Unavailable, "a namespace was sealed or deleted during the request; try again")
)

// run returns nil with an error, because the changes that it has taken are lost.
func (u *update) run(space *spaceIndex, key state.Key, path string) (*node, error) {
	latest, changed, err := u.takeChanges(key, u.mountIndex)
	if err != nil {
		return nil, err
	}
	v, open := latest.In(key.Namespace)
	if !open {
		return nil, errClosed
	}
	settings, err := u.settingsOf(space, v)
	if err != nil {
		return nil, err
	}
	m := settings.table.ByPath[path]
	if m == nil || m.Prefix != key.Path {
		return nil, errMountChanged
	}
	u.source, u.view, u.traced = source{Credentials: m.Engine.Credentials, mount: m, path: path}, v, v.Traced(u.noteRead).Begin(false)

	root, earlierBasis, earlierPolicies := u.root.Load(), u.basis, u.policies
	u.basis, u.policies = settings.basisOf(v, m, path), settings.policies
	names, all := u.affectedBy(changed)
	if all || root == nil || u.basis != earlierBasis || len(u.dependents) > u.maxDependents {
		return u.rebuild()
	}
	if len(u.traits) > root.count+spare {
		u.traits = traitSet{}
	}
	if u.policies != earlierPolicies {
		if root, err = replace(u, root, (&Table{root: root}).Rows("", u.policies.Affected(earlierPolicies, path)), u.reassess); err != nil {
			return nil, err
		}
	}
	names = root.appendOutdated(names, u.now.Unix())
	slices.Sort(names)
	return replace(u, root, slices.Values(slices.Compact(names)), u.load)
}

// affectedBy returns the names whose rows must be loaded again.
func (u *update) affectedBy(changed map[string]bool) (names []string, all bool) {
	for record := range changed {
		if name, known := u.dependents[record]; known && !u.isSameRole(record) {
			if name == severalRows {
				return nil, true
			}
			names = append(names, name)
		}
		if name, own := strings.CutPrefix(record, u.source.prefix()); own && !strings.HasPrefix(name, engine.Private) {
			names = append(names, name)
		}
	}
	return names, changed == nil
}

func (u *update) isSameRole(record string) bool {
	digest, known := u.roles[record]
	if !known {
		return false
	}
	r, _, _ := u.view.Get(record) // a damaged role has changed
	return r != nil && sha256.Sum256(r.Value) == digest
}

func (u *update) rebuild() (*node, error) {
	if u.postpones() {
		return nil, u.index.postpone(u.view.Namespace())
	}
	u.root.Store(nil)
	u.traits, u.dependents, u.roles = traitSet{}, map[string]string{}, map[string][sha256.Size]byte{}
	root, err := replace(u, newLeaf(nil), u.source.Scan(u.view.Begin(false).Below(u.source.prefix()), ""), u.load)
	u.maxDependents = 2*len(u.dependents) + spare // only a rebuild removes those of deleted rows
	return root, err
}

// replace computes a row for each part, which must be sorted by name.
func replace[T any](u *update, root *node, parts iter.Seq[T], compute func(T) Row) (*node, error) {
	var rows []Row
	for part := range parts {
		if rows = append(rows, compute(part)); len(rows) < piece {
			continue
		}
		root, rows = root.with(rows), rows[:0]
		if err := u.checkpoint(); err != nil {
			return nil, err
		}
	}
	if len(rows) > 0 {
		root = root.with(rows)
	}
	return root, nil
}

// checkpoint fails if the node is being sealed or stopped, which waits for the update, or if the
// namespace was sealed.
func (u *update) checkpoint() error {
	done, err := u.host.Use()
	if err != nil {
		return err
	}
	done()
	if ctx := u.index.background.Load(); ctx != nil && (*ctx).Err() != nil {
		return state.ErrSealed
	}
	latest, err := u.drain()
	if err != nil {
		return err
	}
	if _, open := latest.In(u.view.Namespace()); !open {
		return errClosed
	}
	return nil
}

// noteRead derives the dependencies of a row from what its engine reads. Core's own records are
// covered by recordOf and the basis.
func (u *update) noteRead(record string, r *engine.Record) {
	if strings.HasPrefix(record, corePrefix) {
		return
	}
	if r != nil && u.source.isKV() { // other engines may keep parts of what they parse
		u.values = append(u.values, r.Value)
	}
	inMount, own := strings.CutPrefix(record, u.source.prefix())
	switch name, known := u.dependents[record]; {
	case own && inMount == u.name:
	case !known:
		u.dependents[record] = u.name
	case name != u.name && name != severalRows:
		u.dependents[record] = severalRows
		if prefix := u.source.RolePrefix; r != nil && own && prefix != "" && strings.HasPrefix(inMount, prefix) {
			u.roles[record] = sha256.Sum256(r.Value)
		}
	}
}

// load returns a row without traits if there is no such credential.
func (u *update) load(name string) (row Row) {
	u.name, u.values = name, u.values[:0]
	defer func() {
		if p := recover(); p != nil { // the same record would otherwise stop every node
			u.host.Logger().Error("cannot index a credential", "cause", fault.Detail(fault.Caught(p)))
			row = u.unreadable(name)
		}
		for _, value := range u.values {
			secret.Wipe(value)
		}
	}()
	switch item, err := u.source.get(u.traced, u.now, name); {
	case err != nil:
		return u.unreadable(name)
	case item == nil && u.source.isKV() && u.view.Index(u.source.prefix()+name) != nil:
		row, traits := u.labeled(name)
		traits.Planned, traits.Deleted = true, u.view.Index(u.source.prefix()+name).Gone
		row.Traits, row.until = u.traits.intern(&traits), Never
		return row
	case item == nil:
		return Row{Name: name}
	default:
		return u.assess(item)
	}
}

// labeled returns a row with the labels that are known without opening the record.
func (u *update) labeled(name string) (Row, Traits) {
	item := &Item{Name: name}
	if x := u.view.Index(u.source.prefix() + name); x != nil && u.source.pinnable() {
		item.Exact = x.Labels()
	}
	item.Labels = item.Exact.Or(u.basis.inherited)
	return pack(item, Assessment{})
}

// unreadable has labels, because they decide who may learn of the damage.
func (u *update) unreadable(name string) Row {
	row, traits := u.labeled(name)
	traits.Unreadable, traits.Unassessed = true, true
	row.Traits, row.from, row.until = u.traits.intern(&traits), assessedAt(u.now), u.now.Unix()+retryDamaged
	return row
}

// reassess applies changed policies to a row without opening its record.
func (u *update) reassess(g *Group) Row {
	if r := g.First; r.Traits.Unreadable || !isValid(r.from, r.until, u.now.Unix()) {
		return *r // it is loaded again
	}
	return u.assess(u.source.unpack(g.First))
}

func (u *update) assess(item *Item) (row Row) {
	a, err := u.policies.Assess(u.traced, u.now, item)
	if err != nil {
		a = Assessment{ValidUntil: u.now.Unix() + retryDamaged}
	}
	row, u.scratch = pack(item, a)
	u.scratch.Unassessed = err != nil
	row.Traits, row.from, row.until = u.traits.intern(&u.scratch), assessedAt(u.now), a.ValidUntil
	for _, at := range [...]time.Time{item.Recheck, item.Expires} {
		if at.After(u.now) {
			row.until = min(row.until, at.Unix())
		}
	}
	return row
}
