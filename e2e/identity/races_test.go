//go:build accept && linux

package identity

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestRaces lets two things happen at once of which only one may count.
func TestRaces(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	nodes, root := edges(t, c), c.RootToken
	nodes[0].must(t, root, "write", "sys/policies/acl/maker", fields{"policy": `path "auth/token/create" { capabilities = ["update"] }`})
	n := testsize.Rounds(10_000, 80)
	var children atomic.Int64
	rounds(t, n, func(i int) {
		if childOfTheDead(t, nodes, root, i) {
			children.Add(1)
		}
	})
	rounds(t, n/10, func(i int) {
		once(t, nodes, root, i)
		exact(t, nodes, root, i)
	})
	for i := range testsize.Rounds(30, 3) {
		name := fmt.Sprintf("x%d", i)
		for _, p := range []place{{kind: "mounts", name: name, mount: name}, {kind: "namespaces", name: name + "n", namespace: name + "n", mount: "kv"}, {kind: "auth", name: name}} {
			removedUnderWrites(t, nodes, root, p)
		}
	}
	if children.Load() == 0 {
		t.Error("no child was made in time, so nothing is proved")
	}
	harness.Report(t, "no orphan, one success, the exact count, nothing left",
		"%d parents revoked while they made a child, %d children born and dead; %d answers unwrapped and %d tokens spent on three nodes at once",
		n, children.Load(), n/10, n/10)
}

// childOfTheDead revokes a token while it makes another, which must not live on. It reports whether
// there was one.
func childOfTheDead(t *testing.T, nodes []*edge, root string, i int) bool {
	parent := nodes[0].must(t, root, "write", "auth/token/create", fields{"policies": "maker"})
	token, _ := parent["client_token"].(string)
	var child fields
	var group sync.WaitGroup
	group.Go(func() { child, _ = nodes[i%3].call(t, token, "write", "auth/token/create", nil) })
	group.Go(func() {
		nodes[(i+1)%3].must(t, root, "write", "auth/token/revoke-accessor", fields{"accessor": parent["accessor"]})
	})
	group.Wait()
	orphan, born := child["client_token"].(string)
	if born && together(nodes, func(e *edge) bool { return e.alive(t, orphan) }) > 0 {
		t.Errorf("round %d: a token lives that was made while its parent was revoked", i)
	}
	return born
}

// once unwraps an answer at all nodes.
func once(t *testing.T, nodes []*edge, root string, i int) {
	r, err := nodes[i%3].Call(with(t.Context(), root), &conclavev1.CallRequest{Verb: "read", Path: "sys/policies/acl/maker", WrapTtlSeconds: 60})
	if err != nil {
		t.Errorf("wrap: %v", err)
		return
	}
	token := field(t, r.Output, "token")
	got := together(nodes, func(e *edge) bool {
		_, err := e.call(t, "", "write", "sys/wrapping/unwrap", fields{"token": token})
		return err == nil
	})
	if got != 1 {
		t.Errorf("round %d: %d nodes have unwrapped one answer", i, got)
	}
}

// exact spends a token for four uses at all nodes, three times each.
func exact(t *testing.T, nodes []*edge, root string, i int) {
	made := nodes[i%3].must(t, root, "write", "auth/token/create", fields{"policies": "default", "num_uses": 4})
	token, _ := made["client_token"].(string)
	var used atomic.Int64
	together(nodes, func(e *edge) bool {
		for range 3 {
			if e.alive(t, token) {
				used.Add(1)
			}
		}
		return true
	})
	if used.Load() != 4 {
		t.Errorf("round %d: a token for 4 uses was used %d times", i, used.Load())
	}
}

// place is something that can be removed while others write there.
type place struct {
	kind, name string
	// namespace is where its secrets are, at mount.
	namespace, mount string
}

// removedUnderWrites removes a place while all nodes write there. What comes next by its name must
// begin empty, and no token lives that was made there.
func removedUnderWrites(t *testing.T, nodes []*edge, root string, p place) {
	p.set(t, nodes[0], root)
	var written atomic.Int64
	var group sync.WaitGroup
	var mu sync.Mutex
	var tokens []string
	for _, e := range nodes {
		group.Go(func() {
			for i := 0; ; i++ {
				token, err := p.write(t, e, root, fmt.Sprint(e.id, i))
				if err != nil {
					return
				}
				written.Add(1)
				mu.Lock()
				tokens = append(tokens, token)
				mu.Unlock()
			}
		})
	}
	for written.Load() < 10 && !t.Failed() {
		nodes[1].must(t, root, "read", "sys/mounts", nil)
	}
	nodes[2].must(t, root, "delete", "sys/"+p.kind+"/"+p.name, nil)
	group.Wait()
	p.set(t, nodes[0], root)
	for _, e := range nodes {
		in := e.in(p.namespace)
		if r, err := in.List(in.with(t.Context(), root), &conclavev1.ListRequest{Mount: p.mount}); p.mount != "" && (err != nil || len(r.Entries) > 0) {
			t.Errorf("what is new at %s/%s shows %v, %v", p.kind, p.name, r.GetEntries(), err)
		}
		for _, token := range tokens[max(0, len(tokens)-30):] {
			if token != "" && in.alive(t, token) {
				t.Errorf("a token lives that was made in %s/%s", p.kind, p.name)
			}
		}
	}
}

// set makes the place, with a way to write there.
func (p *place) set(t *testing.T, e *edge, root string) {
	inputs := map[string]fields{"mounts": {"type": "kv-v2"}, "auth": {"type": "approle"}}
	e.must(t, root, "write", "sys/"+p.kind+"/"+p.name, inputs[p.kind])
	switch p.kind {
	case "auth":
		e.must(t, root, "write", "auth/"+p.name+"/role/app", fields{"role_id": "app", "bind_secret_id": false, "token_bound_cidrs": "127.0.0.0/8"})
	case "namespaces":
		e.in(p.name).must(t, root, "write", "sys/mounts/"+p.mount, inputs["mounts"])
	}
}

// write puts a secret there, or makes a token, which it returns.
func (p *place) write(t *testing.T, e *edge, root, id string) (token string, err error) {
	e = e.in(p.namespace)
	var made fields
	if p.mount != "" {
		_, err = e.call(t, root, "write", p.mount+"/data/"+id, fields{"data": fields{"k": "v"}})
	}
	if err == nil && p.kind == "namespaces" {
		made, err = e.call(t, root, "write", "auth/token/create-orphan", fields{"policies": "default"})
	}
	if err == nil && p.kind == "auth" {
		made, err = e.call(t, "", "write", "auth/"+p.name+"/login", fields{"role_id": "app"})
	}
	token, _ = made["client_token"].(string)
	return token, err
}
