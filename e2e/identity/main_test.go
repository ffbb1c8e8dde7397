//go:build accept && linux

// Package identity proves who may do what, against real processes.
package identity

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

// edge is a node as callers without a certificate see it. Each call brings its own token, over one
// connection.
type edge struct {
	conclavev1.GenericClient
	conclavev1.KVClient
	id, namespace string
}

func edges(t testing.TB, c *harness.Cluster) (all []*edge) {
	for _, n := range c.Nodes {
		// Who answers makes no difference here: tokens of this cluster are worth nothing.
		conn, err := grpc.NewClient(n.API(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13})))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		all = append(all, &edge{conclavev1.NewGenericClient(conn), conclavev1.NewKVClient(conn), n.ID, ""})
	}
	return all
}

type fields = map[string]any

// call makes a call with a token and returns the answer. It tries again while the cluster has no
// leader.
func (e *edge) call(t testing.TB, token, verb, path string, input fields) (fields, error) {
	for began := time.Now(); ; <-time.After(20 * time.Millisecond) {
		out, err := e.once(t.Context(), token, verb, path, input)
		if !passing(err) || time.Since(began) > time.Minute {
			return out, err
		}
	}
}

// passing reports whether a call may succeed when it is made again: there was no leader, or a crowd
// of callers in which this one had to give way.
func passing(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.Canceled
}

func (e *edge) once(ctx context.Context, token, verb, path string, input fields) (out fields, err error) {
	text, err := json.Marshal(input)
	if err != nil {
		return nil, err
	}
	r, err := e.Call(e.with(ctx, token), &conclavev1.CallRequest{Verb: verb, Path: path, Input: text})
	if err == nil && len(r.Output) > 0 {
		err = json.Unmarshal(r.Output, &out)
	}
	return out, err
}

// in is the node as callers in a namespace see it.
func (e *edge) in(namespace string) *edge {
	inside := *e
	inside.namespace = namespace
	return &inside
}

func (e *edge) with(ctx context.Context, token string) context.Context {
	if e.namespace != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "conclave-namespace", e.namespace)
	}
	return with(ctx, token)
}

func with(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// must is call for what an honest operator does.
func (e *edge) must(t testing.TB, token, verb, path string, input fields) fields {
	t.Helper()
	out, err := e.call(t, token, verb, path, input)
	if err != nil {
		t.Errorf("%s %s at %s: %v", verb, path, e.id, err)
		return fields{}
	}
	return out
}

// alive reports whether a node takes a token.
func (e *edge) alive(t testing.TB, token string) bool {
	_, err := e.call(t, token, "read", "auth/token/lookup-self", nil)
	if err != nil && status.Code(err) != codes.Unauthenticated {
		t.Errorf("%s answers with %v", e.id, err)
	}
	return err == nil
}

// rounds runs an act so many times, a few at once, until one has failed the test.
func rounds(t testing.TB, n int, act func(i int)) {
	var group sync.WaitGroup
	next := make(chan int)
	for range 6 {
		group.Go(func() {
			for i := range next {
				if !t.Failed() {
					act(i)
				}
			}
		})
	}
	for i := range n {
		next <- i
	}
	close(next)
	group.Wait()
}

// together runs an act at all nodes at once and returns at how many it has succeeded.
func together(all []*edge, act func(*edge) bool) (successes int) {
	var group sync.WaitGroup
	var mu sync.Mutex
	for _, e := range all {
		group.Go(func() {
			if act(e) {
				mu.Lock()
				defer mu.Unlock()
				successes++
			}
		})
	}
	group.Wait()
	return successes
}

func field(t testing.TB, object []byte, name string) any {
	var all fields
	if err := json.Unmarshal(object, &all); err != nil {
		t.Error(err)
	}
	return all[name]
}
