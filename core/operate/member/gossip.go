package member

import (
	"crypto/rand"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// NewGossipKey makes a key for the gossip of the members. It changes whenever one is removed, whose
// disk has the old one.
func NewGossipKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key)
	return key
}

// ChangeGossipKey gives the members another key.
func ChangeGossipKey(tx *state.Tx) { tx.Put(GossipPath, &engine.Record{Value: NewGossipKey()}) }

// GossipKey is the key by which the members gossip now. A sealed node cannot know it, and one that
// was removed shall not.
func (s *Store) GossipKey() []byte {
	done, err := s.host.Use()
	if err != nil {
		return nil
	}
	defer done()
	v, err := s.host.View()
	if err != nil {
		return nil
	}
	b, _ := v.Open(state.OpenMembers + s.cfg.ID)
	self := new(peerv1.MemberRecord)
	if proto.Unmarshal(b, self) != nil || self.Incarnation != s.cfg.Incarnation {
		return nil
	}
	if r, _, err := v.Get(GossipPath); err == nil && r != nil {
		return r.Value
	}
	return nil
}
