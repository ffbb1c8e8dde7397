// Package client talks to a Conclave cluster.
//
// A Client knows several nodes, prefers the nearest, and hides which of them answers: what fails
// without effect goes to the next node at once, and a write whose outcome is unknown is repeated
// under the same idempotency key, so it takes effect once. Reads are linearizable on every node;
// whoever has written reads its own writes.
//
//	config, err := client.FromEnvironment()
//	...
//	c, err := client.New(config)
//	...
//	defer c.Close()
//	secret, err := c.KV("secret").Get(ctx, "app/db")
//	...
//	password := secret.Field("password")
//
// A Client is safe for many goroutines and is meant to live as long as the process.
package client

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Client is a connection to a cluster.
type Client struct {
	nodes   *nodes
	sys     conclavev1.SysClient
	session session
	leases  leases
	renewal *renewal // nil unless the certificate is enrolled
}

// session keeps the token of a login alive.
type session struct {
	mu     sync.Mutex
	cancel context.CancelFunc
	done   chan struct{}
}

// New returns a client for the cluster of the config. It connects when the first call needs it.
func New(config Config) (*Client, error) {
	if config.TokenSource != nil && (config.Method != "" || config.Proof != nil) {
		return nil, invalid("use only one identity: a token source (CONCLAVE_TOKEN_FILE) or an auth method (CONCLAVE_AUTH)")
	}
	renewal := newRenewal(config)
	if renewal != nil {
		config.Identity, config.onRejection = renewal.identity, renewal.checkAfterRejection
	}
	n, err := newNodes(&config)
	if err != nil {
		return nil, err
	}
	if renewal != nil {
		renewal.start()
	}
	return &Client{nodes: n, sys: conclavev1.NewSysClient(n), renewal: renewal}, nil
}

// KV returns the secrets of a mount; an empty mount means "secret".
func (c *Client) KV(mount string) *KV {
	return &KV{mount: mount, rpc: conclavev1.NewKVClient(c.nodes), cluster: c}
}

// Sys returns the calls that operate the cluster. The interface gets new methods with new versions:
// a type of yours that implements it must embed it.
func (c *Client) Sys() conclavev1.SysClient { return c.sys }

// Conn returns the connection under KV and Sys, for calls that they have no method for. It repeats
// calls as they do.
func (c *Client) Conn() grpc.ClientConnInterface { return c.nodes }

// Close ends all connections and renewals. Calls still under way fail.
func (c *Client) Close() error {
	c.renewal.stop()
	c.leases.close()
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.session.stop()
	err := c.nodes.close()
	for _, other := range c.nodes.pair.connections() {
		err = errors.Join(err, other.close())
	}
	return err
}
