package snapshot

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// source is the encrypted records that a restore reads, and their keyring.
type source struct {
	records interface {
		// get returns nil for a missing record. A value is valid until the next call.
		get(fsm.Name) ([]byte, error)
		each(func(name fsm.Name, value []byte) error) error
	}
	ring *keyring.Keyring
	// origin is the cluster that created the keyring.
	origin string
}

// namespace is a namespace of a source.
type namespace struct {
	*source
	id string
	// path is empty for the first namespace of a walk, and otherwise ends with a slash.
	path   string
	cipher state.Cipher
	// mounts are those whose records are restored, by ID.
	mounts map[string]*target
}

// target is the mount that the records of a saved mount go to.
type target struct {
	engine *engine.Engine
	// path names the mount for people, with its namespace and a final slash.
	path string
	// savedPrefix and prefix begin its records in the source and in the cluster.
	savedPrefix, prefix string
	// saved is the mount as the snapshot has it, and live as the cluster does. Only a restore of
	// secrets into existing namespaces sets them.
	saved, live *mount.Mount
	// namespace is the ID of its namespace in the cluster, and view that namespace before the
	// restore wrote any secret.
	namespace string
	view      *state.View
	// since is the position at which a deleted mount was added again, and 0 for other mounts.
	// Earlier records are leftovers that the leader is about to remove.
	since uint64
}

// open returns a namespace by its ID and its own key.
func (s *source) open(id, path string, own []byte) *namespace {
	return &namespace{source: s, id: id, path: path, cipher: state.NewCipher(s.ring, id, own), mounts: map[string]*target{}}
}

func (n *namespace) decrypt(buffer []byte, name fsm.Name, value []byte) (string, engine.Record, error) {
	path, r, err := n.cipher.Decrypt(buffer, name, value)
	if err != nil {
		err = fault.Wrap(err, fault.Invalid, "a record of the snapshot cannot be decrypted; use another snapshot")
	}
	return path, r, err
}

// get returns a record, or nil.
func (n *namespace) get(path string) (*engine.Record, error) {
	name := n.cipher.Name(path)
	value, err := n.records.get(name)
	if err != nil || value == nil {
		return nil, err
	}
	_, r, err := n.decrypt(nil, name, value)
	return &r, err
}

// read decodes a record into empty, and leaves that empty if there is none.
func read[T proto.Message](n *namespace, path string, empty T) (T, error) {
	r, err := n.get(path)
	if err == nil && r != nil {
		err = proto.Unmarshal(r.Value, empty)
	}
	return empty, err
}

func (n *namespace) table() ([]*peerv1.MountTable_Entry, error) {
	table, err := read(n, mount.TablePath, new(peerv1.MountTable))
	return table.Entries, err
}

// child opens a namespace in this one, or returns nil if that is sealed. Live is the parent in the
// snapshot's own cluster, or nil: if the key holders have unsealed the namespace there, its key
// opens the saved records too.
func (n *namespace) child(name string, record *peerv1.NamespaceRecord, live *state.View) (*namespace, error) {
	key, err := n.get(state.KeysPrefix + record.Id)
	if err == nil && key == nil && live != nil {
		var holders *peerv1.NamespaceSealRecord
		if holders, err = read(n, state.SealsPrefix+record.Id, new(peerv1.NamespaceSealRecord)); err == nil && holders.Restored == nil {
			key, _, err = live.Get(state.KeysPrefix + record.Id)
		}
	}
	if err != nil || key == nil {
		return nil, err
	}
	defer secret.Wipe(key.Value)
	return n.open(record.Id, n.path+name+"/", key.Value), nil
}

// entry is a record that a walk has reached. The walk reuses its memory for the next one.
type entry struct {
	path   string
	record engine.Record
	// name and value are the encrypted form.
	name  fsm.Name
	value []byte
}

// keep returns a copy of the record.
func (e *entry) keep() *engine.Record {
	return &engine.Record{Index: e.record.Index, Value: bytes.Clone(e.record.Value)}
}

// visitor is one kind of restore.
type visitor interface {
	// enter comes before the records of a namespace, and fills its mounts.
	enter(ctx context.Context, n *namespace) error
	// record gets each record of a domain, with a nil target, and of the mounts that enter chose.
	record(ctx context.Context, n *namespace, t *target, e *entry) error
	// descend returns a namespace in another one, or nil to skip it.
	descend(ctx context.Context, parent *namespace, name string, record *peerv1.NamespaceRecord) (*namespace, error)
}

// walk visits a namespace and those in it. It reads the source once for each level, because the
// keys of a namespace are among the records of its parent.
func walk(ctx context.Context, first *namespace, v visitor) error {
	for level := []*namespace{first}; len(level) > 0; {
		for _, n := range level {
			if err := v.enter(ctx, n); err != nil {
				return err
			}
		}
		children, err := visitRecords(ctx, level, v)
		if err != nil {
			return err
		}
		var next []*namespace
		for _, n := range level {
			for _, name := range slices.Sorted(maps.Keys(children[n])) {
				child, err := v.descend(ctx, n, name, children[n][name])
				if err != nil {
					return err
				}
				if child != nil {
					next = append(next, child)
				}
			}
		}
		level = next
	}
	return ctx.Err()
}

// visitRecords visits the records of some namespaces, and returns the namespaces in each by name.
func visitRecords(ctx context.Context, level []*namespace, v visitor) (map[*namespace]map[string]*peerv1.NamespaceRecord, error) {
	byID, children := map[string]*namespace{}, map[*namespace]map[string]*peerv1.NamespaceRecord{}
	for _, n := range level {
		byID[n.id], children[n] = n, map[string]*peerv1.NamespaceRecord{}
	}
	var e entry
	var buffer []byte
	return children, level[0].records.each(func(name fsm.Name, value []byte) (err error) {
		n := byID[state.NamespaceOf(value)]
		if n == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		buffer = slices.Grow(buffer[:0], len(value))[:len(value)]
		defer secret.Wipe(buffer)
		e.name, e.value = name, value
		if e.path, e.record, err = n.decrypt(buffer, name, value); err != nil {
			return err
		}
		if child, ok := strings.CutPrefix(e.path, state.NamespacesPrefix); ok {
			children[n][child] = new(peerv1.NamespaceRecord)
			return proto.Unmarshal(e.record.Value, children[n][child])
		}
		if id, _, _ := strings.Cut(e.path, "/"); id == "core" || n.mounts[id] != nil {
			return v.record(ctx, n, n.mounts[id], &e)
		}
		return nil
	})
}

func isMethod(e *peerv1.MountTable_Entry) bool { return strings.HasPrefix(e.Mount.Path, mount.Auth) }
