package snapshot

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// rebuilder copies namespaces into a cluster that does not have them. They keep their IDs.
type rebuilder struct {
	*restoration
	kinds engine.Kinds
	// locks are the locked namespaces, by the ID of the parent and the path of the record. The last
	// transaction locks them, because requests must reach them until then.
	locks [][2]string
	// parking are the IDs whose records are copied without being decrypted, see sealed.go.
	parking map[string]bool
	// hidden is nil unless the namespaces have no keys in the state yet. Then it has their ciphers
	// under the live keyring.
	hidden map[string]state.Cipher
	live   *keyring.Keyring
}

func (b *restoration) rebuilder() *rebuilder {
	return &rebuilder{restoration: b, kinds: b.Kinds(), parking: map[string]bool{}}
}

// rebuild restores a whole snapshot into an empty cluster, which is held from the first write on.
func (b *restoration) rebuild(ctx context.Context, file *snapfile.Summary, root *namespace) error {
	why := fmt.Sprintf("%s restored the snapshot of %s from the cluster %s", b.request.By, file.Made.UTC().Format("2006-01-02 15:04 UTC"), file.Cluster)
	if !b.request.Verify {
		if err := b.begin(ctx, file, why); err != nil {
			return err
		}
	}
	r := b.rebuilder()
	if err := r.noteOrders(root); err != nil {
		return err
	}
	if err := walk(ctx, root, r); err != nil {
		return err
	}
	if err := r.park(ctx, root.source); err != nil {
		return err
	}
	if err := b.batch.flush(ctx); err != nil || b.request.Verify {
		return err
	}
	notes := b.out.Notes // the replay stores its own
	if err := b.since(ctx); err != nil {
		return err
	}
	return b.changeExempt(ctx, func(tx *state.Tx) error {
		for _, l := range r.locks {
			if err := lock(tx, l[0], l[1]); err != nil {
				return err
			}
		}
		tx.Delete(hold.Restoring)
		return hold.Put(tx, why, b.Host.Node().Now(), notes...)
	})
}

// begin holds an empty cluster. It rejects one that has data, unless that is of the same snapshot.
func (s *Store) begin(ctx context.Context, file *snapfile.Summary, why string) error {
	return s.changeExempt(ctx, func(tx *state.Tx) error {
		mark, there, err := tx.Get(hold.Restoring)
		switch {
		case err != nil:
			return err
		case there && slices.Equal(mark.Value, file.Sum):
			return nil
		case there:
			return fault.New(fault.Precondition, "the restore of another snapshot was interrupted; finish that restore, or start over with a new cluster")
		}
		if what := s.Holds(tx.View); what != "" {
			return fault.New(fault.Precondition, "this cluster already has %s, and the snapshot is from another cluster; restore it into a new cluster (see 'conclave operator init')", what)
		}
		tx.Put(hold.Restoring, &engine.Record{Value: file.Sum})
		if err := hold.BeginTimelineIn(tx, hold.Loss{LostWrites: file.Loss()}, time.Now()); err != nil {
			return err
		}
		return hold.Put(tx, why, s.Host.Node().Now(), "the restore was interrupted: run it again, or start over with a new cluster")
	})
}

// Holds names what a cluster has that a restore would mix with the snapshot's data, "" for nothing.
func (s *Store) Holds(v *state.View) string {
	for path := range v.Scan("", "") {
		id, _, _ := strings.Cut(path, "/")
		m := s.Mounts.ByPrefix(v, id+"/")
		switch {
		case m != nil && m.Secrets():
			return "secrets"
		case strings.HasPrefix(path, state.NamespacesPrefix):
			return "namespaces"
		case strings.HasPrefix(path, "core/entities/"), strings.HasPrefix(path, "core/groups/"):
			return "identities"
		}
	}
	table, err := s.Mounts.Table(v)
	if err != nil || slices.ContainsFunc(table.Record.Entries, isMethod) {
		return "auth methods"
	}
	return ""
}

// noteOrders names the break-glass orders, which refer to certificates of the old cluster.
func (r *rebuilder) noteOrders(root *namespace) error {
	table, err := read(root, cutoff.TablePath, new(peerv1.CutoffTable))
	for _, c := range table.Cutoffs {
		if len(c.Actions) > 0 {
			r.out.Notes = append(r.out.Notes, fmt.Sprintf("the break-glass order %s (%s: %s) was in force and is not restored: propose it again before you confirm",
				c.Order, strings.Join(c.Actions, ", "), strings.Join(c.Selector, " ")))
		}
	}
	return err
}

// put queues a record for the namespace with an ID.
func (r *rebuilder) put(ctx context.Context, id, path string, record *engine.Record) error {
	if r.hidden == nil {
		return r.batch.add(ctx, id, len(path)+len(record.Value), func(tx *state.Tx) error { tx.Put(path, record); return nil })
	}
	change := r.hidden[id].Encrypt(path, record)
	if _, done := r.Host.State().Get(change.Name); done { // by an attempt that was interrupted
		return nil
	}
	return r.batch.add(ctx, "", len(change.Value), func(tx *state.Tx) error { tx.PutStored(change); return nil })
}

func (r *rebuilder) write(ctx context.Context, id, path string, m proto.Message, index engine.Index) error {
	value, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	return r.put(ctx, id, path, &engine.Record{Index: index, Value: value})
}

func (r *rebuilder) enter(ctx context.Context, n *namespace) error {
	entries, err := n.table()
	if err != nil {
		return err
	}
	table := new(peerv1.MountTable)
	for _, e := range entries {
		if known := r.engineOf(n, e); known != nil {
			r.markRestored(e)
			table.Entries = append(table.Entries, e)
			n.mounts[e.Id] = &target{engine: known, path: n.path + e.Mount.Path + "/", savedPrefix: e.Id + "/"}
		}
	}
	r.out.Mounts += uint64(len(table.Entries))
	if _, open := r.liveView(n.id); !open && r.hidden == nil { // its key is still in the batch
		if err := r.batch.flush(ctx); err != nil {
			return err
		}
	}
	return r.write(ctx, n.id, mount.TablePath, table, engine.Index{})
}

func (r *rebuilder) liveView(id string) (*state.View, bool) {
	root, err := r.Host.View()
	if err != nil {
		return nil, false
	}
	return root.In(id)
}

func (r *rebuilder) record(ctx context.Context, n *namespace, t *target, e *entry) error {
	if t != nil {
		if r.ruleFor(t, e) == engine.RestoreNever {
			return nil
		}
	} else {
		switch k := r.kinds.Of(e.path); {
		case k == nil:
			kind, _, _ := strings.Cut(strings.TrimPrefix(e.path, "core/"), "/")
			r.leave(n.path+"core/"+kind, unknownKind)
			return nil
		case k.Restore == engine.RestoreNever, k.Restore == engine.RestoreRebuilds:
			return nil
		case k.Adapt != nil:
			return r.adapt(ctx, n, k, e.path, e.keep())
		}
	}
	if !strings.HasPrefix(e.path, journal.AuditLogsPrefix) { // a rehearsal compares counts, and adds its own log
		r.out.Records++
	}
	if r.request.Verify {
		return nil
	}
	return r.put(ctx, n.id, e.path, e.keep())
}

func (r *rebuilder) adapt(ctx context.Context, n *namespace, k *engine.Kind, path string, saved *engine.Record) error {
	if r.hidden != nil {
		record, err := k.Adapt(saved, nil)
		if err != nil || record == nil {
			return err
		}
		return r.put(ctx, n.id, path, record)
	}
	return r.batch.add(ctx, n.id, len(saved.Value), func(tx *state.Tx) error {
		present, _, err := tx.Get(path)
		if err != nil {
			return err
		}
		record, err := k.Adapt(saved, present)
		if err == nil && record != nil {
			tx.Put(path, record)
		}
		return err
	})
}

func (r *rebuilder) descend(ctx context.Context, parent *namespace, name string, record *peerv1.NamespaceRecord) (*namespace, error) {
	r.out.Namespaces++
	record.Ending, record.Leases = "", 0 // leases are not restored
	child, err := parent.child(name, record, nil)
	switch {
	case err != nil:
		return nil, err
	case child == nil:
		r.noteSealed(parent.path+name, record)
	case record.Locked && r.hidden == nil:
		record.Locked, r.locks = false, append(r.locks, [2]string{parent.id, state.NamespacesPrefix + name})
	}
	if err := r.keyHolders(ctx, parent, record.Id, child == nil); err != nil {
		return nil, err
	}
	if child != nil {
		if err := r.key(ctx, parent, record.Id); err != nil {
			return nil, err
		}
	}
	return child, r.write(ctx, parent.id, state.NamespacesPrefix+name, record, engine.Index{})
}

// key gives a namespace a new key of its own, which no old snapshot has. A hidden namespace keeps
// its key, so that a second attempt writes the same records.
func (r *rebuilder) key(ctx context.Context, parent *namespace, id string) error {
	path := state.KeysPrefix + id
	if r.hidden != nil {
		key, err := parent.get(path)
		if err != nil {
			return err
		}
		defer secret.Wipe(key.Value)
		r.hidden[id] = state.NewCipher(r.live, id, key.Value)
		return r.put(ctx, parent.id, path, key)
	}
	return r.batch.add(ctx, parent.id, 0, func(tx *state.Tx) error {
		if tx.Guard(path); tx.View.RevisionOf(path) == 0 {
			own := make([]byte, 32)
			_, _ = rand.Read(own)
			tx.Put(path, &engine.Record{Value: own})
			tx.In(tx.Root()).Put(state.NamespacesFence, new(engine.Record))
		}
		return nil
	})
}

func lock(tx *state.Tx, parent, path string) error {
	above, open := tx.View.In(parent)
	if !open {
		return errClosed
	}
	tx = tx.In(above)
	record, err := state.Read(tx, path, new(peerv1.NamespaceRecord))
	if err != nil {
		return err
	}
	record.Locked = true
	return state.Write(tx, path, record, 0)
}
