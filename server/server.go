// Package server assembles a node from its parts. It is the only place that knows all of them.
package server

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/redact"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/version"
	"github.com/conclave-secrets/conclave/server/machine"
)

// Version is what a node reports as its version.
var Version = version.String()

// Run runs a node until ctx ends. A node that belongs to no cluster waits for an operator on its
// setup socket first.
func Run(ctx context.Context, cfg *Config, logger *slog.Logger) error {
	return RunOn(ctx, thisMachine{cfg.reserved}, cfg, logger)
}

// RunOn is Run for this module's simulation. It is not part of the stable API.
func RunOn(ctx context.Context, m machine.Machine, cfg *Config, logger *slog.Logger) error {
	logger = redact.Logger(logger).With("node", cfg.NodeID)
	release, err := openDir(cfg.DataDir)
	if err != nil {
		return err
	}
	defer release()

	var current atomic.Pointer[node]
	registry := newRegistry(&current)
	stopTelemetry, err := serveTelemetry(m, cfg, registry, &current)
	if err != nil {
		return err
	}
	defer stopTelemetry()

	b, stopSetup, err := awaitBirth(ctx, m, cfg, logger)
	if b == nil || err != nil {
		return err
	}
	defer stopSetup()
	if b.init != nil {
		if err := setAudit(cfg.DataDir, b.identity.Cluster); err != nil {
			return b.fail(err)
		}
	}
	n, err := newNode(m, cfg, b.identity, registry, logger, func(err error) {
		logger.Error("fatal error, stopping the node", "reason", fault.Detail(err))
		m.Abort()
	})
	if err != nil {
		return b.fail(err)
	}
	api, err := m.Listen(cfg.Listen.API)
	if err != nil {
		return b.fail(err)
	}
	web, err := m.Listen(cfg.Listen.HTTP)
	if err != nil {
		return b.fail(err)
	}
	if cfg.Listen.Public != "" {
		if n.public, err = m.Listen(cfg.Listen.Public); err != nil {
			return b.fail(err)
		}
	}
	stopLocal, err := n.serveLocal()
	if err != nil {
		return b.fail(err)
	}
	defer stopLocal()
	current.Store(n)
	switch {
	case b.init != nil:
		err = n.cluster.Bootstrap()
	case b.restored != nil:
		err = n.seed(b.restored)
	case !b.identity.Started:
		err = b.identity.start(cfg.DataDir)
	}
	if err != nil {
		return b.fail(err)
	}
	logger.Info("node started", "api", cfg.reach(cfg.Listen.API))
	return n.run(ctx, api, web, func(ctx context.Context) error {
		defer stopSetup()
		return n.settle(ctx, b)
	})
}

// awaitBirth returns the node's identity, once it has one. It returns nil when ctx ends before.
func awaitBirth(ctx context.Context, m machine.Machine, cfg *Config, logger *slog.Logger) (*birth, func(), error) {
	if err := finishRejoin(cfg.DataDir); err != nil {
		return nil, nil, err
	}
	id, err := loadIdentity(cfg.DataDir)
	if err != nil {
		return nil, nil, err
	}
	if id != nil {
		return &birth{identity: id}, func() {}, nil
	}
	if err := setLog(cfg.DataDir); err != nil {
		return nil, nil, err
	}
	s := &setup{machine: m, cfg: cfg, born: make(chan *birth, 1), logger: logger}
	stop, err := s.serve()
	if err != nil {
		return nil, nil, err
	}
	if cfg.Kubernetes != nil {
		joining, cancel := context.WithCancel(ctx)
		var attempts sync.WaitGroup
		defer attempts.Wait()
		defer cancel()
		attempts.Go(func() { s.joinByRule(joining) })
	} else {
		logger.Info("this node is not initialized: run 'conclave operator init' or 'conclave operator join' with its data directory")
	}
	select {
	case b := <-s.born:
		return b, stop, nil
	case <-ctx.Done():
		stop()
		return nil, nil, nil
	}
}

// fail tells the operator that the node does not start.
func (b *birth) fail(err error) error {
	if b.outcome != nil {
		b.outcome <- err
	}
	return err
}

// settle finishes what an operator has begun on the setup socket.
func (n *node) settle(ctx context.Context, b *birth) error {
	switch {
	case b.outcome == nil:
		return nil
	case b.init != nil:
		if err := n.found(ctx, b); err != nil {
			return b.fail(err)
		}
		b.outcome <- nil
		return b.awaitHolders(ctx)
	case b.restored != nil:
		n.unsealRestored(ctx, b.restored)
	default:
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil && !n.ready() {
			select {
			case <-ctx.Done():
			case <-tick.C:
			}
		}
	}
	b.outcome <- nil
	return nil
}

// awaitHolders ends a node whose cluster nobody could open.
func (b *birth) awaitHolders(ctx context.Context) error {
	select {
	case <-b.held:
		return nil
	case <-time.After(time.Duration(min(max(b.init.ConfirmSeconds, 60), 3600)) * time.Second):
		return errors.New("receipt of the key shares was not confirmed, so the new cluster is discarded; restart the node and run 'conclave operator init' again")
	case <-ctx.Done():
		return nil
	}
}

// found makes the new cluster.
func (n *node) found(ctx context.Context, b *birth) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for !n.cluster.IsLeader() {
		select {
		case <-ctx.Done():
			return fault.New(fault.Unavailable, "the first node did not become the leader; see its log for the cause")
		case <-time.After(10 * time.Millisecond):
		}
	}
	leaf := n.tls.Certificate().Leaf
	b.member.PublicKey = leaf.RawSubjectPublicKeyInfo
	snapshots, err := n.cfg.InitialSnapshots.schedule()
	if err != nil {
		return err
	}
	b.response, err = n.core.Init(ctx, core.InitConfig{
		Authority: b.authority, Member: b.member, GossipKey: b.identity.GossipKey, Request: b.init, Seals: b.seals,
		JoinRule: n.cfg.Kubernetes.joinRule(), Snapshots: snapshots,
	})
	b.authority = nil // with its private key, which the state has now
	for err == nil && len(b.seals) > 0 && !n.ready() {
		if !sleep.For(ctx, 20*time.Millisecond) {
			return fault.New(fault.Unavailable, "no seal has unsealed the new cluster, so it is discarded; see the node's log, restart the node and initialize it again")
		}
	}
	return err
}
