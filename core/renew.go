package core

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// auditPeer does what a member has asked for and puts it on record.
func (c *Core) auditPeer(ctx context.Context, k *unseal.Keys, server, path string, in proto.Message, do func() error) error {
	id := member.NodeID(server)
	call := &call{
		core: c, keys: k, began: time.Now(), identity: &access.Caller{Identity: audit.Identity{Kind: "node", Name: id, ID: server}},
		request: &Request{ID: state.NewID(), Edge: "peer", Remote: id, Ops: []Op{{Verb: engine.Write, Path: path, Input: in}}},
	}
	err := do()
	call.recorded.tookEffect = err == nil || fault.Is(err, fault.Unknown)
	if failed := call.auditResponse(ctx, &attempt{err: err, results: make([]Result, 1)}, 0); failed != nil {
		return failed
	}
	return err
}

// Renew issues a new certificate to a member that has proved itself as a peer.
func (c *Core) Renew(ctx context.Context, id string, incarnation uint64, in *peerv1.RenewRequest) (out *peerv1.RenewResponse, err error) {
	k, done, err := c.use()
	if err != nil {
		return nil, err
	}
	defer done()
	err = c.auditPeer(ctx, k, member.ServerID(id, incarnation), "sys/renew/"+id, in, func() (err error) {
		out, err = c.members.Renew(ctx, id, incarnation, in)
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// GossipKey is the key by which the members gossip now. A sealed node cannot know it, and one that
// was removed shall not.
func (c *Core) GossipKey() []byte { return c.members.GossipKey() }

// Format answers the leader, which asks what format of records this node knows.
func (c *Core) Format(ctx context.Context, leader string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	return c.members.Format(ctx, leader, in)
}
