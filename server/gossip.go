package server

import (
	"bytes"
	"context"
	"time"

	"github.com/conclave-secrets/conclave/cluster/gossip"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// runGossip takes part in the gossip until ctx ends. It only helps to find members that have moved,
// so the node goes on without it. Its name has its address, so that a copy cannot take that name.
func (n *node) runGossip(ctx context.Context) error {
	id, cfg := n.identity, n.cfg
	for {
		port := n.machine.GossipPort()
		g, err := gossip.New(gossip.Options{
			Name: n.self() + "@" + n.peerAddress(), Bind: cfg.Listen.Gossip, Advertise: cfg.reach(cfg.Listen.Gossip), Key: id.GossipKey, Seeds: n.seeds,
			Meta:   gossip.Meta{ID: id.ID, Incarnation: id.Incarnation, Peer: cfg.reach(cfg.Listen.Peer), API: cfg.reach(cfg.Listen.API)},
			Logger: n.logger, Port: port,
		})
		if err == nil {
			n.cluster.Alarm("gossip", "")
			n.gossip.Store(g)
			return g.Run(ctx)
		}
		if port != nil {
			_ = port.Close()
		}
		n.cluster.Alarm("gossip", "gossip on "+id.ID+" is not running, so nodes that change their address may not be found: "+fault.Detail(err)+"; free the port, or change listen.gossip")
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(10 * time.Second):
		}
	}
}

// keepGossipKey goes over to the key of the gossip that the state names. It changes when a member
// is removed, perhaps while this one is down.
func (n *node) keepGossipKey(ctx context.Context) error {
	for {
		if !sleep.About(ctx, time.Second) {
			return nil
		}
		g, key := n.gossip.Load(), n.core.GossipKey()
		if g == nil || key == nil || bytes.Equal(key, n.identity.GossipKey) {
			continue
		}
		n.logger.Info("changing the gossip key")
		err := g.Rekey(ctx, key)
		if err == nil {
			err = n.identity.change(n.cfg.DataDir, func() error {
				n.identity.GossipKey = key
				return nil
			})
		}
		if err != nil && ctx.Err() == nil {
			n.logger.Error("cannot use the new gossip key", "reason", err)
		}
	}
}
