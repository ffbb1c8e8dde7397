// Package namespace looks after tenants: what they are called, who holds the shares of their keys,
// and how they end.
package namespace

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// Store finds and changes namespaces. Make it with New.
type Store struct {
	// Leases must be set before any request.
	Leases Leases

	host       domain.Host
	mounts     *mount.Router
	authority  *authority.Store
	ceremonies ceremonies
	archives   func(tx *state.Tx, created int64) ([]*conclavev1.BackupArchive, error)
	unpark     Unpark
}

// Unpark restores the records of a namespace that was sealed in a restored snapshot, and returns
// what it leaves out. Holders is the key of its key holders, and own the key of the namespace.
type Unpark func(ctx context.Context, parent, id string, r *peerv1.NamespaceSealRecord_Restored, holders *seal.Receiver, own *secret.Bytes) ([]string, error)

// New returns a store. Archives lists those that have the keys of a namespace which was created at
// a time.
func New(host domain.Host, mounts *mount.Router, a *authority.Store, archives func(*state.Tx, int64) ([]*conclavev1.BackupArchive, error), unpark Unpark) *Store {
	return &Store{host: host, mounts: mounts, authority: a, archives: archives, unpark: unpark}
}

const (
	rootName = "root" // that clients of Vault have for the namespace above all others
	// maxDepth bounds how deep new namespaces lie: each call goes through all above its own.
	maxDepth = 8
)

func namespaceOf(tx *state.Tx, name string) (*peerv1.NamespaceRecord, error) {
	record, err := state.Read(tx, state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
	if err == nil && record.Id == "" {
		err = fault.New(fault.NotFound, "there is no such namespace; see 'conclave namespace list'")
	}
	return record, err
}

func (s *Store) createNamespace(ctx context.Context, call *engine.Call, in *conclavev1.CreateNamespaceRequest) (*conclavev1.Namespace, error) {
	if err := engine.CheckName("the name of a namespace", call.Path); err != nil {
		return nil, err
	}
	if call.Path == rootName {
		return nil, fault.New(fault.Invalid, "the name root is reserved for the root namespace; choose another name")
	}
	if err := engine.CheckLine("a description", in.Description, 512); err != nil {
		return nil, err
	}
	if access.CalledBy(ctx).Depth >= maxDepth {
		return nil, fault.New(fault.Invalid, "namespaces can be nested at most %d levels deep; create this one at a higher level", maxDepth)
	}
	tx := state.Whole(call.Tx)
	if _, ok, err := tx.Get(state.NamespacesPrefix + call.Path); err != nil || ok {
		return nil, fault.Wrap(err, fault.AlreadyExists, "a namespace with this name already exists")
	}
	table, err := state.Read(tx, mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	if s.mounts.BuiltIn[call.Path] != nil || call.Path == "auth" || slices.ContainsFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool {
		return strings.HasPrefix(e.Mount.Path+"/", call.Path+"/")
	}) {
		return nil, fault.New(fault.AlreadyExists, "the name conflicts with the mount at %s", call.Path)
	}
	record := &peerv1.NamespaceRecord{Id: state.NewID(), Created: call.Now.Unix(), Description: in.Description}
	if err := customize(record, in.CustomMetadata); err != nil {
		return nil, err
	}
	own := make([]byte, 32)
	_, _ = rand.Read(own)
	tx.Put(state.KeysPrefix+record.Id, &engine.Record{Value: own})
	root := tx.Root()
	tx.In(root).Put(state.NamespacesFence, new(engine.Record))
	forgetReceipt(tx, call.Path)
	return describeNamespace(call.Path, record), put(tx, call.Path, record)
}

func describeNamespace(name string, r *peerv1.NamespaceRecord) *conclavev1.Namespace {
	out := &conclavev1.Namespace{Name: name, Id: r.Id, Description: r.Description, Locked: r.Locked, Sealed: r.Sealed, Created: &timestamppb.Timestamp{Seconds: r.Created}, CustomMetadata: r.CustomMetadata}
	if r.Ending != "" {
		out.Ending = &conclavev1.NamespaceEnd{State: r.Ending, NamespaceId: r.Id}
	}
	return out
}

func (s *Store) readNamespace(_ context.Context, call *engine.Call, _ *conclavev1.NamespaceRequest) (*conclavev1.Namespace, error) {
	tx := state.Whole(call.Tx)
	record, err := namespaceOf(tx, call.Path)
	if err != nil {
		return nil, err
	}
	holders, err := state.Read(tx, state.SealsPrefix+record.Id, new(peerv1.NamespaceSealRecord))
	out := describeNamespace(call.Path, record)
	if v, open := tx.View.In(record.Id); open && out.Ending != nil {
		out.Ending.Left = s.Leases.Left(v)
	}
	if err != nil || len(holders.Params) == 0 {
		return out, err
	}
	params, err := seal.ParseParams(holders.Params)
	out.Shares, out.Threshold = uint32(params.Shares), uint32(params.Threshold)
	return out, err
}

func (s *Store) listNamespaces(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NamespaceList, error) {
	out := new(conclavev1.NamespaceList)
	tx := state.Whole(call.Tx)
	for path := range tx.View.Scan(state.NamespacesPrefix, "") {
		name := strings.TrimPrefix(path, state.NamespacesPrefix)
		record, err := namespaceOf(tx, name)
		if err != nil {
			return nil, err
		}
		out.Namespaces = append(out.Namespaces, describeNamespace(name, record))
	}
	out.Namespaces, out.NextAfter = engine.Page(out.Namespaces, in.After, in.Limit, func(n *conclavev1.Namespace) string {
		return n.Name + "/" // as Vault's API lists it
	})
	return out, nil
}

func (s *Store) lockNamespace(_ context.Context, call *engine.Call, _ *conclavev1.NamespaceRequest) (*conclavev1.Namespace, error) {
	return setLocked(call, true)
}

func (s *Store) unlockNamespace(_ context.Context, call *engine.Call, _ *conclavev1.NamespaceRequest) (*conclavev1.Namespace, error) {
	return setLocked(call, false)
}

func setLocked(call *engine.Call, locked bool) (*conclavev1.Namespace, error) {
	tx := state.Whole(call.Tx)
	record, err := namespaceOf(tx, call.Path)
	if err != nil {
		return nil, err
	}
	record.Locked = locked
	return describeNamespace(call.Path, record), put(tx, call.Path, record)
}

// deleteNamespace destroys the keys of a namespace, and with them all that it holds and all
// namespaces in it. The receipt says so, signed by the cluster's authority.
func (s *Store) deleteNamespace(ctx context.Context, call *engine.Call, in *conclavev1.EndNamespaceRequest) (*conclavev1.DestructionReceipt, error) {
	tx := state.Whole(call.Tx)
	record, err := meant(tx, call.Path, in)
	if fault.Is(err, fault.NotFound) {
		if call.Path == rootName {
			return nil, fault.New(fault.Invalid, "the root namespace cannot be deleted")
		}
		if receipt, failed := receiptOf(tx, call.Path, in); failed != nil || receipt != nil {
			return receipt, failed
		}
	}
	if err != nil {
		return nil, err
	}
	if err := s.checkUnprotected(tx, access.CallerOf(ctx), call.Path, record); err != nil {
		return nil, err
	}
	if n, err := outOfReach(tx.View, record); err != nil || n > 0 && !in.Force {
		return nil, fault.Wrap(err, fault.Precondition, "the namespace or a child namespace was sealed with %d leases whose credentials still exist; "+
			"unseal it first so that they are revoked, or use --force to leave them in place", n)
	}
	ending, err := s.drain(tx, call.Path, record, state.Deleting, in.Force)
	if err != nil || ending != nil && !in.Force {
		return &conclavev1.DestructionReceipt{Ending: ending}, err
	}
	out, err := s.destroy(tx, call.Path, record, call.Now)
	if err == nil && ending != nil {
		ending.State = "deleted"
		out.Ending = ending
	}
	return out, err
}

// destroy removes a namespace with its keys.
func (s *Store) destroy(tx *state.Tx, name string, record *peerv1.NamespaceRecord, now time.Time) (*conclavev1.DestructionReceipt, error) {
	tx.Delete(state.KeysPrefix + record.Id)
	tx.Delete(state.SealsPrefix + record.Id)
	tx.Delete(state.NamespacesPrefix + name)
	forgetReceipt(tx, name)
	tx.PutOpen(state.OpenShred, []byte(record.Id))
	var err error
	statement := &conclavev1.DestructionReceipt_Statement{
		Cluster: state.Cluster(s.host.State()), Namespace: name, NamespaceId: record.Id, Destroyed: timestamppb.New(now),
		Covers: "The keys of the namespace and of all namespaces in it are removed from the live state. Each node that runs then writes a new snapshot of the state, " +
			"deletes the ones before it, finished or not, and overwrites the keys in the file of its log, as a rule within seconds. A node that does not run does so " +
			"when it returns. From then on nobody opens the records with the files of the nodes, not even with the cluster's root key.",
		DoesNotCover: "Archives, backups and other copies of disks made before, and what disks keep of deleted or overwritten files in their free space, " +
			"as long as shares exist that open them; and what clients have read.",
	}
	if statement.Archives, err = s.archives(tx, record.Created); err != nil {
		return nil, err
	}
	out := new(conclavev1.DestructionReceipt)
	if out.Statement, err = proto.Marshal(statement); err != nil {
		return nil, err
	}
	if out.Signature, out.Authority, out.Proofs, err = s.authority.Attest(tx, out.Statement); err != nil {
		return nil, err
	}
	return out, journal.Add(tx, now, journal.DeletedNamespace, &journal.Entry{Object: name, Receipt: out})
}

var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreRebuilds, state.NamespacesPrefix+"*", state.KeysPrefix+"*", state.SealsPrefix+"*", state.NamespacesFence),
	engine.Declare(engine.RestoreNever, receiptsPrefix+"*"),
)

// Domain looks after the namespaces in a namespace.
func (s *Store) Domain() domain.Domain {
	reached := engine.Handle(engine.Read, "internal/ui/namespaces", "list the namespaces that the caller may use", s.listReached)
	reached.Open = true
	return domain.Domain{Records: recordKinds, JobsWhileHeld: []cluster.Job{{Name: "namespaces", Run: s.finish}}, Sys: engine.Administering(impact.Either, append(s.namespaceSealRoutes(),
		reached,
		engine.Handle(engine.List, "namespaces", "list child namespaces", s.listNamespaces).Shaped(engine.Shape{Encode: encodeNamespaces, Response: namespacesSchema}),
		engine.Handle(engine.Read, "namespaces/*", "read a namespace", s.readNamespace).InVault(engine.Vault{Also: []engine.Spelling{{Pattern: "namespaces/*/seal-status", Form: sealStatus, Response: sealStatusSchema}}}),
		engine.Handle(engine.Write, "namespaces/*", "create a namespace", s.createNamespace).Shaped(engine.Shape{Encode: encodeNamespace, Response: namespaceSchema}).
			WithAccess(impact.Neutral),
		engine.Handle(engine.Patch, "namespaces/*", "update a namespace's metadata", s.patchNamespace).
			AffectingPath(engine.Subject{Action: impact.Relabel, Namespace: true}),
		engine.Handle(engine.Delete, "namespaces/*", "delete a namespace and destroy its keys", s.deleteNamespace).InVault(engine.Vault{Also: []engine.Spelling{{Pattern: "namespaces/*/delete-sealed"}}}).
			AffectingPath(engine.Subject{Action: impact.Destroy, Namespace: true, Tree: true}).WithAccess(impact.Withdraws),
		engine.Handle(engine.Write, "namespaces-lock/*", "lock a namespace", s.lockNamespace).
			AffectingPath(engine.Subject{Action: impact.Relabel, Namespace: true}).WithAccess(impact.Withdraws),
		engine.Handle(engine.Write, "namespaces-unlock/*", "unlock a namespace", s.unlockNamespace).
			AffectingPath(engine.Subject{Action: impact.Relabel, Namespace: true}).WithAccess(impact.Grants),
	)...)}
}
