package breakglass

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/cutoff"
	"github.com/conclave-secrets/conclave/core/intent"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// The kinds of targets.
const (
	kindNode        = "node"
	kindKeyTerm     = "key-term"
	kindAuthority   = "authority"
	kindRootKey     = "root-key"
	kindLease       = "lease"
	kindWrapped     = "wrapped-answer"
	kindSecretID    = "secret-id"
	kindToken       = "token"
	kindCertificate = "certificate"
	kindEntity      = "entity"
	kindRole        = "role"
	kindMount       = "mount"
	kindStatic      = "static-credential"
	kindSecret      = "secret"
)

// kinds are in the order in which an order gets to them. Accounts outside come early: the cut-off
// does not reach them.
var kinds = []string{
	kindNode, kindKeyTerm, kindAuthority, kindRootKey,
	kindLease, kindWrapped, kindSecretID, kindToken, kindCertificate, kindEntity, kindRole, kindMount, kindStatic, kindSecret,
}

type target = peerv1.TargetPage_Target

func isSecret(t *target) bool { return t.Shown.Kind == kindSecret || t.Shown.Kind == kindStatic }

func keyOf(t *target) state.Key { return state.Key{Namespace: t.Namespace, Path: t.Record} }

// space is an open namespace.
type space struct {
	*state.View
	path   string
	mounts map[string]*mount.Mount
}

// search finds what a scope has in one state. It needs the keys.
type search struct {
	*Store
	root    *state.View
	now     time.Time
	table   *cutoff.Table
	scope   *cutoff.Scope
	actions []string
	spaces  []*space

	targets  []*target
	warnings []string
	// selected says of the tokens and certificates that were looked at whether they are.
	selected map[state.Key]bool
	// ids are those by which the records of readers and wrapped answers know the selected callers.
	ids map[string]bool
	// rights are the ACLs of the selected callers, with the namespace that each speaks of.
	rights   map[*policy.ACL]*space
	entities map[string]*access.Entity
}

// usualActions hit all that a selector matches.
var usualActions = []string{order.Revoke, order.Disable, order.Rotate}

func (s *Store) search(ctx context.Context, root *state.View, scope *peerv1.Scope, actions []string) (*search, error) {
	f := &search{
		Store: s, root: root, now: s.Host.Node().Now(), scope: cutoff.NewScope(proto.CloneOf(scope)), actions: actions,
		selected: map[state.Key]bool{}, ids: map[string]bool{}, rights: map[*policy.ACL]*space{}, entities: map[string]*access.Entity{},
	}
	var err error
	if f.table, err = cutoff.Load(root.Begin(false)); err != nil {
		return nil, err
	}
	if err := cmp.Or(f.enter(root, ""), f.findReaders()); err != nil {
		return nil, err
	}
	steps := []func(*space) error{f.findCredentials, f.findEntities, f.findRoles, f.findLeases, f.findWrapped, f.findSecrets}
	if scope.Node != "" {
		f.addNode()
		steps = []func(*space) error{f.findSecrets}
	}
	for _, step := range steps {
		for _, in := range f.spaces {
			if err := cmp.Or(step(in), ctx.Err()); err != nil {
				return nil, err
			}
		}
	}
	slices.SortStableFunc(f.targets, func(a, b *target) int { return compareKinds(a.Shown.Kind, b.Shown.Kind) })
	return f, nil
}

func compareKinds(a, b string) int { return slices.Index(kinds, a) - slices.Index(kinds, b) }

func (f *search) has(actions ...string) bool {
	return slices.ContainsFunc(actions, func(a string) bool { return slices.Contains(f.actions, a) })
}

func (f *search) warn(format string, args ...any) {
	f.warnings = append(f.warnings, fmt.Sprintf(format, args...))
}

// enter adds a namespace and those in it.
func (f *search) enter(v *state.View, at string) error {
	table, err := f.Mounts.Table(v)
	if err != nil {
		return err
	}
	f.spaces = append(f.spaces, &space{v, at, table.ByPath})
	for record := range v.Scan(state.NamespacesPrefix, "") {
		r, err := state.Read(v.Begin(false), record, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		name := path.Join(at, path.Base(record))
		if inner, open := v.In(r.Id); open {
			if err := f.enter(inner, name); err != nil {
				return err
			}
		} else if v.Inside(f.scope.Namespace) || r.Id == f.scope.Namespace {
			f.warn("The namespace %s is sealed, so nothing in it is revoked or rotated. Propose the order again after it is unsealed.", name)
		}
	}
	return nil
}

func (f *search) add(in *space, kind, record, id, name string) *target {
	t := &target{
		Namespace: in.Namespace(), Record: record,
		Shown: &conclavev1.OrderTarget{Kind: kind, Namespace: in.path, Id: id, Name: name, Status: order.Planned},
	}
	f.targets = append(f.targets, t)
	return t
}

// findReaders adds to the scope who has read its secret.
func (f *search) findReaders() error {
	in, open := f.root.In(f.scope.Namespace)
	if f.scope.Read == "" || !open {
		return nil
	}
	all, err := f.Readers.Of(in, "", f.scope.Read)
	for i, r := range all {
		if r.Last.Add(readers.Again).Unix() < f.scope.Since {
			break
		}
		if f.scope.Readers = append(f.scope.Readers, callerOf(r)); i == readers.Most-1 {
			f.warn("Only the last %d readers of the secret are known, and there may be more. The audit logs list all readers.", readers.Most)
		}
	}
	f.scope.Readers = access.Sorted(f.scope.Readers)
	return err
}

// callerOf is the id of a reader without the address of an instance.
func callerOf(r readers.Reader) string {
	id, _, _ := strings.Cut(r.ID, "@")
	return id
}

func (f *search) findLeases(in *space) error {
	if !f.has(order.Revoke) {
		return nil
	}
	selects := func(prefix, inside string, x *engine.Index) (bool, error) {
		hit, err := f.hasHolder(x)
		return hit || !f.scope.NamesCallers() && f.scope.HasSecret(in.View, prefix, inside, nil), err
	}
	tx := in.Begin(false)
	for record, x := range in.Scan(mount.Leases, "") {
		prefix, inside := splitRecord(record[len(mount.Leases):])
		hit, err := selects(prefix, inside, x)
		if err != nil {
			return err
		}
		if !hit {
			continue
		}
		r, err := state.Read(tx, record, new(peerv1.LeaseRecord))
		if err != nil {
			return err
		}
		f.add(in, kindLease, record, f.Mounts.PathOf(in.View, prefix)+"/"+inside, r.End.GetSubject())
	}
	for e, err := range intent.Endings(in.View, "") { // their credentials may still work
		if err != nil {
			return err
		}
		prefix, _ := splitRecord(e.Intent[len(mount.Intents):])
		hit, err := selects(prefix, e.Lease, &engine.Index{Owner: e.Holder, Environment: e.Origin})
		if err != nil {
			return err
		}
		if !hit {
			continue
		}
		r, err := state.Read(tx, e.Intent, new(peerv1.IntentRecord))
		if err != nil {
			return err
		}
		f.add(in, kindLease, mount.Leases+prefix+e.Lease, f.Mounts.PathOf(in.View, prefix)+"/"+e.Lease, r.Intent.GetSubject())
	}
	return nil
}

// splitRecord returns the prefix of a record's mount, and its path there.
func splitRecord(record string) (prefix, inside string) {
	i := strings.IndexByte(record, '/') + 1
	return record[:i], record[i:]
}

// hasHolder reports whether the holder of a lease is selected.
func (f *search) hasHolder(lease *engine.Index) (bool, error) {
	at, mark := state.RecordOf(lease.Owner)
	if f.selected[at] || mark == state.HolderSelf && at.Path != "" {
		return f.selected[at], nil
	}
	who := cutoff.Who{Namespace: at.Namespace, Origin: lease.Environment}
	if home, open := f.root.In(at.Namespace); open && mark == state.HolderEntity && f.scope.NamesIdentities() {
		var err error
		if who.Entity, err = f.entity(home, path.Base(at.Path), nil); err != nil {
			return false, err
		}
	}
	return f.scope.HasCaller(f.root, &who) && (mark != state.HolderParent || !f.scope.Whole()), nil
}

func (f *search) findWrapped(in *space) error {
	if !f.has(order.Revoke, order.Disable, order.Quarantine) {
		return nil
	}
	for record, x := range in.Scan(state.WrappedPrefix, "") {
		// See wrapping.NoteMaker. The owner is the maker's entity or first ancestor.
		hit := f.ids[x.Owner] || slices.ContainsFunc(strings.Fields(x.Description), func(id string) bool { return f.ids[id] }) ||
			f.scope.HasCaller(f.root, &cutoff.Who{Namespace: in.Namespace(), Origin: x.Environment})
		if !access.Lives(x, f.now) || !hit && (f.scope.NamesCallers() || f.scope.Whole()) {
			continue
		}
		r, err := state.Read(in.Begin(false), record, new(peerv1.WrappedRecord))
		if err != nil {
			return err
		}
		whatever := hit && (f.has(order.Revoke, order.Disable) || !f.scope.NamesSecrets())
		if t := f.Mounts.Watched(in.View, engine.Read, r.Path); whatever || t != nil && f.scope.HasTarget(in.View, *t) {
			f.add(in, kindWrapped, record, r.Accessor, r.Path)
		}
	}
	return nil
}
