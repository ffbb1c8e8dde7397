// Package seals lets a cluster unseal itself after a cold start.
//
// The configuration of a node says how to reach a seal, and an encrypted record says which seals
// the key holders have approved. For each approved seal, every node keeps a file with the root key,
// encrypted under a seed that only this file uses. The node proves regularly that the seal decrypts
// the file. Key shares work regardless. See docs/internals/design/cluster.md#seals and
// seal/DESIGN.md.
package seals

import (
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/seal"
)

// Config is what a node's configuration says about seals. The zero value has none.
type Config struct {
	// Dir is the directory for the node's files. This package removes everything else in it.
	Dir string
	// Load returns the seals by name, as a restart would find them. If the configuration has become
	// invalid, it returns the last valid seals with the error.
	Load func() (map[string]Configured, error)
}

// Configured is a seal in the configuration of a node.
type Configured struct {
	Type string
	seal.Wrapper
}

// Parts are what a Store is made of.
type Parts struct {
	Config
	Host     domain.Host
	Unsealer *unseal.Unsealer
	Consent  ceremony.Consent
	// Node is this node's ID.
	Node string
}

// Store has the seals of one node. Make it with New.
type Store struct {
	Parts
	// writing is held to change the directory, and to decide on the change from the current state.
	writing sync.Mutex

	mu sync.Mutex
	// health has the seals of the phase tracking, by name.
	tracking phase
	health   map[string]*health
}

// New returns a store.
func New(p Parts) *Store { return &Store{Parts: p, health: map[string]*health{}} }

const (
	recordPath = "core/auto-unseal"
	maxSeals   = 8
)

var validName = lazyregexp.New(`^[a-z0-9][a-z0-9_-]{0,31}$`)

// CheckName rejects a name that a seal cannot have.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return fault.New(fault.Invalid, "the name of a seal must have 1 to 32 lowercase letters, digits, hyphens or underscores")
	}
	return nil
}

// Find returns a seal of the configuration.
func (c Config) Find(name string) (Configured, error) {
	found, invalid, err := c.find(name)
	if invalid != nil {
		return found, invalid
	}
	return found, err
}

var errNotConfigured = fault.New(fault.Precondition, "the node's configuration has no seal with this name")

// find is Find for callers that can go on with the last valid configuration.
func (c Config) find(name string) (found Configured, invalid, err error) {
	var all map[string]Configured
	if c.Load != nil {
		all, invalid = c.Load()
	}
	if invalid != nil {
		invalid = fault.New(fault.Precondition, "the node could not restart, because its configuration is invalid: %s", strings.ReplaceAll(invalid.Error(), "\n", "; "))
	}
	if found = all[name]; found.Wrapper == nil {
		err = errNotConfigured
	}
	return found, invalid, err
}

func (s *Store) binding(name string) seal.Binding {
	return seal.Binding{Cluster: state.Cluster(s.Host.State()), Node: s.Node, Seal: name}
}

func load(tx *state.Tx) (*peerv1.SealsRecord, error) {
	return state.Read(tx, recordPath, new(peerv1.SealsRecord))
}

// approved returns the seals that may receive the root key. Only the encrypted record can grant
// that, because anyone with access to the disks can write the open area.
func (s *Store) approved() (r *peerv1.SealsRecord, err error) {
	err = domain.Read(s.Host, func(v *state.View) error {
		r, err = load(v.Begin(false))
		return err
	})
	return r, err
}

// save buffers the record, and its copy that tells sealed nodes which of their files are valid.
func save(tx *state.Tx, r *peerv1.SealsRecord) error {
	if len(r.Seals) == 0 {
		tx.Delete(recordPath)
		tx.PutOpen(state.OpenSeals, nil)
		return nil
	}
	slices.SortFunc(r.Seals, func(a, b *peerv1.ApprovedSeal) int { return strings.Compare(a.Name, b.Name) })
	open := new(peerv1.SealsRecord)
	for _, a := range r.Seals {
		open.Seals = append(open.Seals, &peerv1.ApprovedSeal{Name: a.Name, Id: a.Id})
	}
	b, err := proto.Marshal(open)
	if err != nil {
		return err
	}
	tx.PutOpen(state.OpenSeals, b)
	return state.Write(tx, recordPath, r, 0)
}

// listed returns the copy in the open area.
func listed(s *fsm.State) *peerv1.SealsRecord {
	stored, _ := s.Get(fsm.Open(state.OpenSeals))
	r := new(peerv1.SealsRecord)
	_ = proto.Unmarshal(stored.Value, r) // a seal that is missing from it is not used
	return r
}

func named(r *peerv1.SealsRecord, name string) *peerv1.ApprovedSeal {
	if i := slices.IndexFunc(r.GetSeals(), func(a *peerv1.ApprovedSeal) bool { return a.Name == name }); i >= 0 {
		return r.Seals[i]
	}
	return nil
}

// generationOf returns the generation of the key shares, and so of the root key.
func generationOf(s *fsm.State) uint32 {
	stored, _ := s.Get(fsm.Open(state.OpenParams))
	params, _ := seal.ParseParams(stored.Value) // 0 before init
	return params.Generation
}
