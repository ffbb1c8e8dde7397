// Package export converts a snapshot to JSON without a cluster. docs/operate/export.md documents
// the format. The package is not part of the public Go API.
package export

import (
	"cmp"
	"errors"
	"io"
	"strings"

	"filippo.io/age"
	"github.com/hashicorp/raft"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/namespace"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// Options select what is exported.
type Options struct {
	// Shares returns the key shares of a namespace, or with "" those of the cluster.
	Shares func(namespace string, threshold uint32) ([][]byte, error)
	// Namespaces are those with key shares of their own to include, parents first.
	Namespaces []string
	// Recipients are age recipients or SSH public keys.
	Recipients []string
	// NonExportable includes the keys that no route returns.
	NonExportable bool
}

// Snapshot is an authenticated snapshot in memory.
type Snapshot struct {
	*Exporter
	options    Options
	recipients []age.Recipient
	file       *snapfile.Summary
	machine    *fsm.FSM
	ring       *keyring.Keyring
	// admitted has the IDs of the namespaces whose key shares were verified.
	admitted map[string]bool
}

// Open verifies a snapshot, and then asks for all key shares.
func (e *Exporter) Open(r io.Reader, o Options) (_ *Snapshot, err error) {
	s := &Snapshot{Exporter: e, options: o, admitted: map[string]bool{}}
	for _, text := range o.Recipients {
		to, err := seal.ParseRecipient(text)
		if err != nil {
			return nil, err
		}
		s.recipients = append(s.recipients, to)
	}
	if _, err := age.Encrypt(io.Discard, s.recipients...); err != nil {
		return nil, fault.New(fault.Invalid, "cannot encrypt to these recipients: %v", err)
	}
	if s.file, s.machine, err = snapfile.Load(r); err != nil {
		return nil, err
	}
	if s.file.Format > member.NewestFormat {
		return nil, fault.New(fault.Invalid, "the snapshot has storage format %d, and this version reads formats up to %d; use the version that saved it", s.file.Format, member.NewestFormat)
	}
	shares, err := o.Shares("", uint32(s.file.Params.Threshold))
	if err != nil {
		return nil, err
	}
	if s.ring, err = s.file.Unlock(shares); err != nil {
		return nil, err
	}
	if err := s.decrypt(); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close wipes the keyring.
func (s *Snapshot) Close() { s.ring.Wipe() }

func (s *Snapshot) decrypt() error {
	if err := s.machine.SetDeriver(state.NewDeriver(s.ring, new(state.Feed), func(string, []byte) {})); err != nil {
		return err
	}
	for _, path := range s.options.Namespaces {
		if err := s.admit(strings.Trim(path, "/")); err != nil {
			return fault.New(fault.Invalid, "cannot include the namespace %q: %v", path, err)
		}
	}
	return nil
}

func (s *Snapshot) root() *state.View {
	v, _ := state.From(s.machine.State())
	return v
}

// child returns the ID and the key holders of a namespace. The holders are nil unless the export
// still needs their key shares.
func (s *Snapshot) child(parent *state.View, name string) (id string, holders *peerv1.NamespaceSealRecord, err error) {
	tx := parent.Begin(false)
	record, err := state.Read(tx, state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
	if err != nil || record.Id == "" {
		return "", nil, cmp.Or(err, errors.New("the snapshot has no such namespace"))
	}
	holders, err = state.Read(tx, state.SealsPrefix+record.Id, new(peerv1.NamespaceSealRecord))
	if len(holders.PublicKey) == 0 || s.admitted[record.Id] {
		holders = nil
	}
	return record.Id, holders, err
}

// admit verifies the key shares of a namespace, and unseals it in memory.
func (s *Snapshot) admit(path string) error {
	parent, names := s.root(), strings.Split(path, "/")
	for _, name := range names[:len(names)-1] {
		id, holders, err := s.child(parent, name)
		open := false
		if parent, open = parent.In(id); err != nil || holders != nil || !open {
			return cmp.Or(err, errors.New("its parent "+name+" has key shares too; include the parent first"))
		}
	}
	id, holders, err := s.child(parent, names[len(names)-1])
	if err != nil || holders == nil {
		return err
	}
	key, err := namespace.KeyInSnapshot(s.file.Origin(), id, holders, func(threshold uint32) ([][]byte, error) { return s.options.Shares(path, threshold) })
	if s.admitted[id] = err == nil; err != nil || key == nil {
		return err
	}
	defer key.Wipe()
	own := new(engine.Record)
	if above, nested := parent.Above(); nested {
		if own, _, err = above.Get(state.KeysPrefix + parent.Namespace()); err != nil {
			return err
		}
	}
	// A transaction would be rejected in the snapshot of a follower cluster.
	return s.apply(state.NewCipher(s.ring, parent.Namespace(), own.Value).Encrypt(state.KeysPrefix+id, &engine.Record{Value: key.Expose()}))
}

// apply stores a record, and waits until the namespaces that it opens are loaded.
func (s *Snapshot) apply(change fsm.Change) error {
	entry, err := fsm.Encode([]fsm.Txn{{Changes: []fsm.Change{change}}})
	if err != nil {
		return err
	}
	if err, failed := s.machine.Apply(&raft.Log{Index: s.machine.State().Index() + 1, Type: raft.LogCommand, Data: entry}).(error); failed {
		return err
	}
	for !s.root().Complete() {
		before := s.machine.State()
		if s.machine.Continue(); s.machine.State() == before {
			return errors.New("one of its records cannot be decrypted; use another snapshot")
		}
	}
	return nil
}
