//go:build accept && linux

package sdk

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

// subscriber writes secrets, and waits for their updates.
type subscriber struct {
	*testing.T
	*client.Subscription
	ctx    context.Context
	writer *client.Client
	last   map[string]client.Update
}

func newSubscriber(t *testing.T, c *harness.Cluster) *subscriber {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	config := c.Config()
	config.Timeout = time.Second
	reader, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reader.Close() })
	return &subscriber{t, reader.Subscribe(ctx), ctx, c.Client(), map[string]client.Update{}}
}

func (s *subscriber) put(name, value string) {
	s.Helper()
	if _, err := s.writer.KV("").Put(s.ctx, name, client.Bytes([]byte(value))); err != nil {
		s.Fatal(err)
	}
}

func (s *subscriber) await(name string, is func(client.Update) bool) {
	s.Helper()
	for !is(s.last["secret/"+name]) {
		updates, open := <-s.Updates()
		if !open {
			s.Fatalf("the last update of %s is %+v", name, s.last["secret/"+name])
		}
		for _, u := range updates {
			s.last[u.Path] = u
		}
	}
}

func (s *subscriber) awaitValue(name, value string) {
	s.Helper()
	s.await(name, func(u client.Update) bool { return u.Secret != nil && string(u.Secret.Bytes()) == value })
}

func TestSubscriptionSurvivesOutages(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	s, snapshot := newSubscriber(t, c), filepath.Join(t.TempDir(), "snapshot")
	s.put("app", "saved")
	s.Want(client.Wanted{Path: "secret/app"})
	s.awaitValue("app", "saved")
	c.Run("", "operator", "snapshot", "save", snapshot)

	leader := c.Leader()
	leader.Kill()
	s.put("app", "after the failover")
	s.awaitValue("app", "after the failover")

	for _, n := range c.Others(leader) {
		n.Kill()
	}
	s.await("app", func(u client.Update) bool { return errors.Is(u.Err, client.ErrUnavailable) })
	for _, n := range c.Nodes {
		n.Start()
	}
	c.Unseal()
	c.AwaitReady()
	s.awaitValue("app", "after the failover")

	c.Run(strings.Join(c.Shares, "\n"), "operator", "snapshot", "restore", "--yes", snapshot)
	s.awaitValue("app", "saved")
}

func TestIsolatedNodeClosesIdleStreams(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			c := harness.Start(t, harness.Options{})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			node := c.Leader()
			if role == "follower" {
				node = c.Others(node)[0]
			}
			conn := c.PinnedClient(node).Conn()
			watch, err := conclavev1.NewKVClient(conn).Watch(ctx, &conclavev1.WatchRequest{Path: "app", Values: true})
			if err == nil {
				_, err = watch.Recv()
			}
			if err != nil {
				t.Fatal(err)
			}
			subscription, err := conclavev1.NewSubscriptionsClient(conn).Subscribe(ctx, &conclavev1.SubscribeRequest{Secrets: []*conclavev1.SubscribedSecret{{Path: "secret/app"}}})
			if err == nil {
				_, err = subscription.Recv()
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, n := range c.Others(node) {
				n.Pause()
				defer n.Resume()
			}
			for err == nil { // skips the periodic revisions
				_, err = watch.Recv()
			}
			if _, other := subscription.Recv(); ctx.Err() != nil || !errors.Is(err, client.ErrUnavailable) || !errors.Is(other, client.ErrUnavailable) {
				t.Errorf("the watch closed with %v, and the subscription with %v", err, other)
			}
		})
	}
}
