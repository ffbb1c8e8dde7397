// Package devcluster runs a whole cluster in one process, for trying things out and for tests. It
// is a real one: each node has its own disk, Raft and ports, and the cluster is made, unsealed and
// joined by the same calls that operators make.
package devcluster

import (
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/server"
)

// Options say where the nodes live.
type Options struct {
	// Dir holds a folder for each node, and the keys of the cluster: its secrets are worth nothing.
	Dir string
	// Nodes have the addresses that they listen on, and a host name or address that others reach
	// them by.
	Nodes  []Address
	Logger *slog.Logger
	// UI serves the web console on every node.
	UI bool
	// UIURL is that of server.Config.
	UIURL string
	// FreePorts gives a node a free port in place of each one that is in use. Cluster has the
	// resulting addresses.
	FreePorts bool
	// Profile is the profile of a new cluster, as for "conclave operator init". A cluster that
	// exists in Dir keeps its own.
	Profile string
}

// Address is where a node runs.
type Address struct {
	Host   string
	Listen server.Listen
	// Audit is the node's audit block; nil means the defaults.
	Audit *server.Audit
}

// Cluster is a running cluster.
type Cluster struct {
	// Config connects an operator.
	Config client.Config
	// Vault are the URLs of the nodes for clients of Vault's API.
	Vault []string
	// RootToken may do everything.
	RootToken string
	// Shares unseal the cluster; three of them are needed.
	Shares [][]byte
	// Dir holds a folder for each node: n1, n2 and so on.
	Dir      string
	nodes    *errgroup.Group
	stop     context.CancelFunc
	configs  []*server.Config
	ends     []func()
	releases []func() // of reserved ports
	logger   *slog.Logger
}

// keys are what the cluster is opened with when it starts again.
type keys struct {
	Config    client.Config `json:"config"`
	RootToken string        `json:"root_token"`
	Shares    [][]byte      `json:"shares"`
}

// Start runs the nodes and returns when all of them answer requests.
func Start(ctx context.Context, o Options) (_ *Cluster, err error) {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	nodes, running := errgroup.WithContext(running)
	c := &Cluster{Dir: o.Dir, nodes: nodes, stop: stop, logger: o.Logger}
	defer func() {
		switch {
		case err == nil:
		case running.Err() != nil: // a node has failed, and all else follows from that
			err = c.Stop()
		default:
			err = errors.Join(err, c.Stop())
		}
	}()
	// What fails in a node ends the wait for it.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(running, func() { cancel(context.Cause(running)) })()

	var api, peers []string
	for i, a := range o.Nodes {
		listen := a.Listen
		cfg := &server.Config{NodeID: id(i), DataDir: filepath.Join(o.Dir, id(i)), Advertise: a.Host, Listen: &listen, Audit: a.Audit}
		cfg.UI, cfg.UIURL = o.UI, o.UIURL
		cfg.AuditSinkDir = filepath.Join(o.Dir, "audit-sinks")
		if err := cfg.Check(); err != nil {
			return nil, err
		}
		if o.FreePorts {
			release, err := cfg.ReservePorts()
			if err != nil {
				return nil, err
			}
			c.releases = append(c.releases, release)
		}
		api, peers = append(api, cfg.APIAddress()), append(peers, cfg.Listen.Gossip)
		c.configs, c.Vault = append(c.configs, cfg), append(c.Vault, cfg.VaultURL())
	}
	for _, cfg := range c.configs {
		cfg.Peers = peers
		alone, end := context.WithCancel(running)
		ended := make(chan struct{})
		c.ends = append(c.ends, func() { end(); <-ended })
		nodes.Go(func() error {
			defer close(ended)
			defer end()
			return server.Run(alone, cfg, o.Logger)
		})
	}
	if err := c.open(ctx, o, api); err != nil {
		return nil, errors.Join(err, context.Cause(ctx))
	}
	return c, nil
}

func id(i int) string { return fmt.Sprintf("n%d", i+1) }

// Stop ends all nodes.
func (c *Cluster) Stop() error {
	c.stop()
	err := c.nodes.Wait()
	for _, release := range c.releases {
		release()
	}
	return err
}

// Telemetry is the address of a node's metrics and health, counted from 0.
func (c *Cluster) Telemetry(i int) string { return c.configs[i].Listen.Telemetry }

// StopNode ends one node, counted from 0.
func (c *Cluster) StopNode(i int) { c.ends[i]() }

// RunNode runs a node that was stopped again, until ctx ends.
func (c *Cluster) RunNode(ctx context.Context, i int) error {
	return server.Run(ctx, c.configs[i], c.logger)
}

// Wait returns when a node has ended.
func (c *Cluster) Wait() error { return c.nodes.Wait() }

func (c *Cluster) open(ctx context.Context, o Options, api []string) error {
	file := filepath.Join(o.Dir, "keys.json")
	k := new(keys)
	b, err := os.ReadFile(file)
	fresh := errors.Is(err, fs.ErrNotExist)
	switch {
	case fresh:
		k, err = initialise(ctx, filepath.Join(o.Dir, id(0)), o.Profile, api, func(k *keys) error {
			b, err := json.Marshal(k)
			if err != nil {
				return err
			}
			return os.WriteFile(file, b, 0o600)
		})
	case err == nil:
		err = json.Unmarshal(b, k)
	}
	if err != nil {
		return err
	}
	k.Config.Addresses = api
	c.Config, c.RootToken, c.Shares = k.Config, k.RootToken, k.Shares
	members := c.Config
	if fresh {
		members.Addresses = api[:1] // a reserved port does not respond before its node has joined
	}
	operator, err := client.New(members)
	if err != nil {
		return err
	}
	defer func() { _ = operator.Close() }()
	if !fresh {
		if err := c.approveMoves(ctx, api); err != nil {
			return err
		}
	}
	if err := unseal(ctx, operator.Sys(), k.Shares); err != nil {
		return err
	}
	if fresh {
		for i := 1; i < len(api); i++ {
			if err := join(ctx, operator.Sys(), filepath.Join(o.Dir, id(i)), id(i)); err != nil {
				return err
			}
		}
	}
	if _, err := operator.Sys().ListMounts(ctx, new(conclavev1.ListMountsRequest)); errors.Is(err, client.ErrUnauthenticated) {
		// The certificate has ended, perhaps with its authority. The root token has not.
		c.Config.Certificate, c.Config.Key, c.Config.Token = nil, nil, k.RootToken
	}
	return c.await(ctx, api)
}

// initialise makes the cluster, which lasts if its keys can be kept.
func initialise(ctx context.Context, dir, profile string, api []string, keep func(*keys) error) (*keys, error) {
	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}
	request, err := ca.Request(key)
	if err != nil {
		return nil, err
	}
	setup, done, err := dial(ctx, dir)
	if err != nil {
		return nil, err
	}
	defer done()
	r, err := setup.Init(ctx, &conclavev1.InitRequest{CertificateRequest: request, Profile: profile})
	if err != nil {
		return nil, err
	}
	text, err := ca.EncodeKey(crypto.Signer(key))
	if err != nil {
		return nil, err
	}
	k := &keys{
		RootToken: r.RootToken, Shares: r.Shares,
		Config: client.Config{
			Addresses: api, Cluster: r.ClusterId, CA: ca.EncodeCertificates(r.Ca),
			Certificate: ca.EncodeCertificates(r.Certificate), Key: text.Expose(),
		},
	}
	if err := keep(k); err != nil {
		return nil, err
	}
	_, err = setup.ConfirmInit(ctx, &conclavev1.ConfirmInitRequest{ClusterId: r.ClusterId})
	return k, err
}

// dial connects to the setup socket of a node, which may still be starting.
func dial(ctx context.Context, dir string) (conclavev1.SetupClient, func(), error) {
	path := filepath.Join(dir, server.SetupSocket)
	if err := until(ctx, func() bool { _, err := os.Stat(path); return err == nil }); err != nil {
		return nil, nil, err
	}
	conn, err := socket.Client(path)
	if err != nil {
		return nil, nil, err
	}
	return conclavev1.NewSetupClient(conn), func() { _ = conn.Close() }, nil
}

// approveMoves submits the key shares to each node that has other ports or another host than in the
// last run. It returns when those nodes are unsealed.
func (c *Cluster) approveMoves(ctx context.Context, api []string) error {
	all, ctx := errgroup.WithContext(ctx)
	for _, address := range api {
		all.Go(func() error {
			config := c.Config
			config.Addresses = []string{address}
			node, err := client.New(config)
			if err != nil {
				return err
			}
			defer func() { _ = node.Close() }()
			return c.approveMove(ctx, node.Sys())
		})
	}
	return all.Wait()
}

func (c *Cluster) approveMove(ctx context.Context, sys conclavev1.SysClient) error {
	status, err := sys.Status(ctx, new(conclavev1.StatusRequest))
	if err != nil || !alarmid.Has(status, alarmid.Move) {
		return err
	}
	for _, share := range c.Shares[:status.Threshold] {
		if _, err := sys.Unseal(ctx, &conclavev1.UnsealRequest{Share: share}); err != nil {
			return err
		}
	}
	return until(ctx, func() bool {
		status, err := sys.Status(ctx, new(conclavev1.StatusRequest))
		return err == nil && !status.Sealed
	})
}

func unseal(ctx context.Context, sys conclavev1.SysClient, shares [][]byte) error {
	for _, share := range shares {
		r, err := sys.Unseal(ctx, &conclavev1.UnsealRequest{Share: share})
		if err != nil || !r.Sealed {
			return err
		}
	}
	return errors.New("the key shares did not unseal the cluster")
}

func join(ctx context.Context, sys conclavev1.SysClient, dir, node string) error {
	token, err := sys.CreateJoinToken(ctx, &conclavev1.CreateJoinTokenRequest{NodeId: node})
	if err != nil {
		return err
	}
	setup, done, err := dial(ctx, dir)
	if err != nil {
		return err
	}
	defer done()
	_, err = setup.UseJoinToken(ctx, &conclavev1.UseJoinTokenRequest{Token: token.Token})
	return err
}

// await waits until every node answers a read by itself, and all vote but the one too many of an
// even number.
func (c *Cluster) await(ctx context.Context, api []string) error {
	votes := len(api)
	if votes > 2 && votes%2 == 0 {
		votes--
	}
	for _, address := range api {
		config := c.Config
		config.Addresses = []string{address}
		node, err := client.New(config)
		if err != nil {
			return err
		}
		err = until(ctx, func() bool {
			try, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			r, err := node.Sys().ListMembers(try, &conclavev1.ListMembersRequest{})
			voters := 0
			for _, m := range r.GetMembers() {
				if m.Voter && !m.Sealed {
					voters++
				}
			}
			return err == nil && voters == votes
		})
		if err := errors.Join(err, node.Close()); err != nil {
			return err
		}
	}
	return nil
}

func until(ctx context.Context, done func() bool) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
	return nil
}
