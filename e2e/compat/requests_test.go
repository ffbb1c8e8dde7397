//go:build accept && linux

package compat

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// sendRequests reads and writes continuously: with the SDK, and over HTTP through a load balancer
// without retries. No request may fail, and no acknowledged write may be missing.
func sendRequests(s *shop) activity {
	s.Cluster.Run("", "mount", "enable", "load")
	s.Cluster.Run("", "write", "sys/labels/load", "required=")
	token := s.newToken("load", `path "load/*" { capabilities = ["create", "read", "update"] }`)
	kv := s.Cluster.GRPC().As(token).SDK.KV("load")
	if _, err := kv.Put(s.t.Context(), "app", client.Object(map[string]string{"a": "b"})); err != nil {
		s.t.Fatal(err)
	}
	web := s.Cluster.HTTP(s.Cluster.Nodes[0]).As(token)
	web.URL, web.HTTP.Transport.(*http.Transport).ForceAttemptHTTP2 = s.Cluster.Balanced(), true

	writes, loads := load.NewWrites(kv), map[string]*load.Load{}
	for name, send := range map[string]func(ctx context.Context, worker, i int) error{
		"SDK writes": writes.Do,
		"SDK reads": func(ctx context.Context, _, _ int) error {
			_, err := kv.Get(ctx, "app")
			return err
		},
		"HTTP writes": func(ctx context.Context, worker, _ int) error {
			_, err := web.Try(ctx, "write", fmt.Sprint("load/data/http/", worker), []byte(`{"data": {"a": "b"}}`))
			return err
		},
		"HTTP reads": func(ctx context.Context, _, _ int) error {
			_, err := web.Try(ctx, "read", "load/data/app", nil)
			return err
		},
	} {
		loads[name] = load.Start(testsize.Rounds(4, 1), func(ctx context.Context, worker, i int) error {
			sleep.For(ctx, time.Duration(testsize.Rounds(10, 50))*time.Millisecond)
			return send(ctx, worker, i)
		})
		s.t.Cleanup(loads[name].Stop)
	}

	check := func() {
		for name, l := range loads {
			before := l.Done()
			testwait.Eventually(s.t, func() error {
				if failures := l.Failures(); len(failures) > 0 {
					s.t.Fatalf("%d %s have failed: %v", len(failures), name, failures)
				}
				if l.Done() == before {
					return fmt.Errorf("the %s are stuck", name)
				}
				return nil
			})
		}
	}
	return activity{check: check, finish: func() {
		check()
		for name, l := range loads {
			l.Stop()
			s.t.Logf("%d %s have succeeded", l.Done(), name)
		}
		if lost, err := writes.Lost(s.t.Context(), kv); err != nil || len(lost) > 0 {
			s.t.Errorf("lost writes: %v, %v", lost, err)
		}
	}}
}

// newToken returns a token with a new policy.
func (s *shop) newToken(policy, rules string) string {
	s.Cluster.Run(rules, "policy", "write", policy, "-")
	return strings.TrimSpace(s.Cluster.Run("", "token", "create", "--policy", policy, "--orphan", "--ttl", "2h", "--field", "token"))
}
