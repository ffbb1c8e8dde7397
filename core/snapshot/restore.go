package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A restore writes what it brings back by ordinary transactions, sealed anew under the keys of the
// present cluster.
//
// Into an empty cluster it brings secrets and rights. The cluster is held meanwhile, and until an
// operator confirms these rights, see core/hold. Into its own cluster it brings secrets alone:
// rights stay as they are now, or somebody who was shut out since would be back.

// Request says what to do with an archive.
type Request struct {
	Archive io.Reader
	// Shares open an archive of another cluster.
	Shares [][]byte
	// Verify changes nothing.
	Verify bool
	// Secret is the path of the only one to bring back, in Namespace.
	Secret, Namespace string
	// Credentials brings back only the passwords that were set at other systems.
	Credentials bool
	// Changes are those since the archive was made.
	Changes []*conclavev1.SnapshotChange
	// By is who restores.
	By string
	// Ring is a copy of the keyring of this cluster.
	Ring *keyring.Keyring
	// Full reports whether the disks have no room. Nil means that nobody knows.
	Full func() bool
	// Do makes a call as who restores.
	Do func(ctx context.Context, namespace string, verb engine.Verb, path string, input proto.Message) error
}

// Restore looks at an archive, and brings back what it has unless it is only to be verified.
func (s *Store) Restore(ctx context.Context, r *Request) (*conclavev1.RestoreSnapshotResponse, error) {
	defer r.Ring.Wipe()
	a, err := read(r.Archive)
	if err != nil {
		return nil, err
	}
	defer a.close()
	out := &conclavev1.RestoreSnapshotResponse{
		ClusterId: a.cluster, Made: timestamppb.New(a.made), Threshold: uint32(a.params.Threshold), Shares: uint32(a.params.Shares),
		Records: uint64(a.state.State().Len()), Own: a.cluster == state.Cluster(s.host.State()),
	}
	if r.Verify && len(r.Shares) > 0 {
		out.Own = false // it is to be counted as a whole
	}
	ring := r.Ring.Copy()
	if len(r.Shares) > 0 || !out.Own {
		ring.Wipe()
		switch {
		case len(r.Shares) > 0:
		case r.Verify:
			return out, nil
		default:
			return nil, fault.New(fault.Precondition, "the archive is of another cluster, so it takes key shares of that one: 'conclave operator snapshot restore FILE' asks for them")
		}
		if ring, err = a.ringFrom(r.Shares); err != nil {
			return nil, err
		}
	}
	from, err := a.open(ctx, ring)
	if err != nil {
		return nil, err
	}
	if !r.Verify {
		if !s.restoring.TryLock() {
			return nil, fault.New(fault.Unavailable, "another restore is under way; try again after it")
		}
		defer s.restoring.Unlock()
	}
	out.Opened, out.Records = true, 0
	b := &bringing{Store: s, request: r, out: out}
	switch {
	case r.Secret != "":
		err = b.secret(ctx, from)
	case r.Credentials:
		err = b.credentials(ctx, from, "")
	case out.Own:
		err = b.namespace(ctx, from, "")
	default:
		err = b.everything(ctx, a, from)
	}
	if err != nil || r.Verify {
		return out, err
	}
	return out, s.host.Note("snapshot/restored", audit.Field{Name: "cluster", Value: a.cluster}, audit.Field{Name: "made", Value: a.made.UTC().Format(time.RFC3339)},
		audit.Field{Name: "records", Value: strconv.FormatUint(out.Records, 10)})
}

// bringing is a restore under way.
type bringing struct {
	*Store
	request *Request
	out     *conclavev1.RestoreSnapshotResponse
	// locks are namespaces that were locked, by the path above them and their record. They are
	// locked again by the last change: a restore that is broken off could not go on in a locked
	// one.
	locks [][2]string
}

// everything brings an archive into an empty cluster.
func (b *bringing) everything(ctx context.Context, a *archive, from *state.View) error {
	why := fmt.Sprintf("%s has restored the archive of %s from the cluster %s", b.request.By, a.made.UTC().Format("2006-01-02 15:04 UTC"), a.cluster)
	if !b.request.Verify {
		if err := b.begin(ctx, a.sum, why); err != nil {
			return err
		}
	}
	if err := b.namespace(ctx, from, ""); err != nil || b.request.Verify {
		return err
	}
	if err := b.since(ctx); err != nil {
		return err
	}
	return b.change(ctx, "", func(tx *state.Tx) error {
		for _, l := range b.locks {
			if err := lock(tx, l[0], l[1]); err != nil {
				return err
			}
		}
		tx.Delete(hold.Restoring)
		return hold.Put(tx, why, b.host.Node().Now(), b.out.Notes...)
	})
}

// change commits a transaction in a namespace, which is named by its path. It is computed again
// when something that it has read changes meanwhile.
func (s *Store) change(ctx context.Context, namespace string, do func(*state.Tx) error) error {
	done, err := s.host.Use()
	if err != nil {
		return err
	}
	defer done()
	for range 100 {
		at, err := s.at(namespace)
		if err != nil {
			return err
		}
		tx := at.Begin(true)
		if err := do(tx); err != nil || !tx.Changed() {
			return err
		}
		if err := tx.Refused(); err != nil {
			return err
		}
		verdict, err := s.host.Node().Propose(ctx, tx.Txn())
		if err != nil || verdict.Committed() {
			return err
		}
		if !s.host.Node().IsLeader() {
			break
		}
	}
	return domain.ErrMoved
}

// at returns the view of a namespace as it is now.
func (s *Store) at(namespace string) (*state.View, error) {
	root, err := s.host.View()
	if err != nil {
		return nil, err
	}
	at, err := state.Within(root, strings.TrimSuffix(namespace, "/"))
	if err == nil && at.Closed != nil {
		err = at.Closed
	}
	if err != nil {
		return nil, err
	}
	return at.View(), nil
}

// begin holds an empty cluster, and refuses one that has data unless it is of the same archive.
func (s *Store) begin(ctx context.Context, sum []byte, why string) error {
	return s.change(ctx, "", func(tx *state.Tx) error {
		mark, there, err := tx.Get(hold.Restoring)
		switch {
		case err != nil:
			return err
		case there && slices.Equal(mark.Value, sum):
			return nil
		case there:
			return fault.New(fault.Precondition, "the restore of another archive was broken off; finish that one, or begin with a new cluster")
		}
		if what := s.Holds(tx.View); what != "" {
			return fault.New(fault.Precondition, "this cluster has %s already, and the archive is of another one; it is restored into a new cluster, see 'conclave operator init'", what)
		}
		tx.Put(hold.Restoring, &engine.Record{Value: sum})
		return hold.Put(tx, why, s.host.Node().Now(), "the restore was broken off: run it again, or begin with a new cluster")
	})
}

// Holds names what a cluster has that a restore would mix with the archive's, "" for none.
func (s *Store) Holds(v *state.View) string {
	for path := range v.Scan("", "") {
		id, _, _ := strings.Cut(path, "/")
		m := s.mounts.ByPrefix(v, id+"/")
		switch {
		case m != nil && m.Secrets():
			return "secrets"
		case strings.HasPrefix(path, state.NamespacesPrefix):
			return "namespaces"
		case strings.HasPrefix(path, "core/entities/"), strings.HasPrefix(path, "core/groups/"):
			return "identities"
		}
	}
	table, err := s.mounts.Table(v)
	if err != nil || slices.ContainsFunc(table.Record.Entries, isMethod) {
		return "auth methods"
	}
	return ""
}

func isMethod(e *peerv1.MountTable_Entry) bool { return strings.HasPrefix(e.Mount.Path, mount.Auth) }

// namespace brings back what a namespace and those in it have had. The path ends with a slash.
func (b *bringing) namespace(ctx context.Context, from *state.View, path string) error {
	if err := b.mount(ctx, from, path); err != nil {
		return err
	}
	if !b.out.Own {
		if err := b.rights(ctx, from, path); err != nil {
			return err
		}
	}
	for at := range from.Scan(state.NamespacesPrefix, "") {
		name := strings.TrimPrefix(at, state.NamespacesPrefix)
		record, err := state.Read(from.Begin(false), at, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		inside, open := from.In(record.Id)
		if !open {
			b.leave(path+name, "the namespace was sealed by shares of its own")
			continue
		}
		if b.out.Own {
			now, err := b.at(path + name)
			if err != nil || now.Namespace() != record.Id {
				b.leave(path+name, "the namespace is deleted, sealed or locked now, and stays so")
				continue
			}
		} else if !b.request.Verify {
			err := b.request.Do(ctx, strings.TrimSuffix(path, "/"), engine.Write, "sys/namespaces/"+name, &conclavev1.CreateNamespaceRequest{
				Description: record.Description, CustomMetadata: record.CustomMetadata,
			})
			if err != nil && !fault.Is(err, fault.AlreadyExists) {
				return err
			}
		}
		b.out.Namespaces++
		if err := b.namespace(ctx, inside, path+name+"/"); err != nil {
			return err
		}
		if record.Locked && !b.out.Own {
			b.locks = append(b.locks, [2]string{path, at})
		}
	}
	return ctx.Err()
}

// lock locks a namespace again, which was open to take its secrets.
func lock(tx *state.Tx, path, at string) error {
	above, err := state.Within(tx.View, strings.TrimSuffix(path, "/"))
	if err != nil {
		return err
	}
	tx = tx.In(above.View())
	record, err := state.Read(tx, at, new(peerv1.NamespaceRecord))
	if err != nil {
		return err
	}
	record.Locked = true
	return state.Write(tx, at, record, 0)
}

func (b *bringing) leave(what, why string) {
	b.out.Left = append(b.out.Left, cmp.Or(what, "the root namespace")+": "+why)
}
