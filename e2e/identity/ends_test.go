//go:build accept && linux

package identity

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster/store"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestEndsOfRights ends rights in every way that there is while leaders are killed and nodes that
// were away catch up by a snapshot. No call succeeds that begins after the end was acknowledged.
func TestEndsOfRights(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	n, each := testsize.Rounds(45, 2), 50
	for round := 0; round < n && !t.Failed(); round++ {
		o.round(round, each, round%2 == 0)
	}
	harness.Report(t, "none succeeds", "%d rights ended over %d kills of the leader and %d catch-ups by snapshot, %d calls refused, %d succeeded",
		n*each, n, o.snapshots, o.refused.Load(), o.late.Load())
}

// office is where operators work: they take whatever node answers, and repeat what may have failed.
type office struct {
	*testing.T
	cluster       *harness.Cluster
	turn          atomic.Int64
	nodes         []*edge
	refused, late atomic.Int64
	ended         atomic.Int64
	// snapshots counts the nodes that could catch up by a snapshot alone.
	snapshots int
}

func newOffice(t *testing.T) *office {
	o := &office{T: t, cluster: harness.Start(t, harness.Options{})}
	o.nodes = o.connect(nil)
	o.do("write", "sys/mounts/rights", fields{"type": "kv-v2"})
	o.do("write", "sys/auth/approle", fields{"type": "approle"})
	o.do("write", "sys/policies/acl/rights", fields{"policy": `path "rights/*" { capabilities = ["create", "read", "update"] }`})
	return o
}

// connect returns ways to all nodes, with a certificate or without.
func (o *office) connect(pair *tls.Certificate) (all []*edge) {
	config := &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13}
	if pair != nil {
		config.Certificates = []tls.Certificate{*pair}
	}
	again := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond}, MinConnectTimeout: time.Second}
	for _, n := range o.cluster.Nodes {
		conn, err := grpc.NewClient(n.API(), grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithConnectParams(again))
		if err != nil {
			o.Fatal(err)
		}
		o.Cleanup(func() { _ = conn.Close() })
		all = append(all, &edge{conclavev1.NewGenericClient(conn), conclavev1.NewKVClient(conn), n.ID, ""})
	}
	return all
}

// do is what operators do: it must succeed within a minute, at one node or another. What had an
// unknown outcome is done again, and then may be done already.
func (o *office) do(verb, path string, input fields) fields {
	o.Helper()
	for began, again := time.Now(), false; ; again = true {
		ctx, cancel := context.WithTimeout(o.Context(), 5*time.Second)
		out, err := o.nodes[o.turn.Add(1)%3].once(ctx, o.cluster.RootToken, verb, path, input)
		cancel()
		switch code := status.Code(err); {
		case err == nil, again && (code == codes.NotFound || code == codes.AlreadyExists):
			return out
		case code == codes.Unavailable, code == codes.Canceled, code == codes.DeadlineExceeded, code == codes.Unknown, code == codes.Aborted:
			if time.Since(began) < time.Minute {
				<-time.After(10 * time.Millisecond)
				continue
			}
		}
		o.Errorf("%s %s: %v", verb, path, err)
		return fields{}
	}
}

// caller is somebody whose right is going to end.
type caller struct {
	what, token, path string
	nodes             []*edge
}

// try reports whether a call succeeds at a node, and whether the node has answered at all.
func (c *caller) try(ctx context.Context, node int, verb string) (success, answered bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	input := fields{}
	if verb == "write" {
		input = fields{"data": fields{"by": c.what}}
	}
	_, err = c.nodes[node].once(ctx, c.token, verb, c.path, input)
	code := status.Code(err)
	return err == nil, err == nil || code == codes.PermissionDenied || code == codes.Unauthenticated, err
}

// gone uses a right that has ended at all nodes.
func (o *office) gone(c *caller, when string) {
	for i := range c.nodes {
		for _, verb := range []string{"read", "write"} {
			success, answered, _ := c.try(o.Context(), i, verb)
			if success {
				o.late.Add(1)
				o.Errorf("%s: %s at %s succeeds %s", c.what, verb, c.nodes[i].id, when)
			} else if answered {
				o.refused.Add(1)
			}
		}
	}
}

// round ends rights while the leader is killed, and tries them again once it is back.
func (o *office) round(round, each int, snapshot bool) {
	leader := o.cluster.Leader()
	var group sync.WaitGroup
	group.Go(func() {
		for start := o.ended.Load(); o.ended.Load() < start+int64(each)/3 && !o.Failed(); {
			<-time.After(time.Millisecond)
		}
		leader.Kill()
		if snapshot { // destroyed keys leave the log of all nodes, so who is away misses entries
			name := fmt.Sprintf("passing%d", round)
			o.do("write", "sys/namespaces/"+name, nil)
			o.do("delete", "sys/namespaces/"+name, nil)
			o.awaitForgotten(leader)
		}
	})
	callers := make([]*caller, each)
	rounds(o, each, func(i int) {
		c, end := o.hire(round*each + i)
		if success, _, err := c.try(o.Context(), i%3, "write"); !success && !passing(err) && status.Code(err) != codes.DeadlineExceeded && status.Code(err) != codes.Unknown {
			o.Errorf("%s: the right does not count before its end: %v", c.what, err)
		}
		end()
		o.ended.Add(1)
		o.gone(c, "right after its end")
		callers[i] = c
	})
	group.Wait()
	leader.Start()
	leader.AwaitReady()
	for _, c := range callers {
		if c != nil {
			o.gone(c, "after a node came back")
		}
	}
}

// awaitForgotten waits until the nodes that run have removed from their logs what a node lacks, so
// that it needs a snapshot.
func (o *office) awaitForgotten(lacks *harness.Node) {
	log, err := store.Open(store.Options{Path: filepath.Join(lacks.Dir, "raft.db")})
	if err != nil {
		o.Fatal(err)
	}
	last, err := log.LastIndex()
	if err := errors.Join(err, log.Close()); err != nil {
		o.Fatal(err)
	}
	for _, n := range o.cluster.Others(lacks) {
		testwait.Eventually(o, func() error {
			if first := o.forgotten(n); first <= last+1 {
				return fmt.Errorf("%s has a log from %d, and %s has all up to %d", n.ID, first, lacks.ID, last)
			}
			return nil
		})
	}
	o.snapshots++
}

// forgotten returns from where on a node has a log, since keys were destroyed last.
func (o *office) forgotten(n *harness.Node) (first uint64) {
	text, err := os.ReadFile(n.Log)
	if err != nil {
		o.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var said struct{ Revision uint64 }
		if strings.Contains(line, "destroyed keys were erased") && json.Unmarshal([]byte(line), &said) == nil {
			first = max(first, said.Revision)
		}
	}
	return first
}

// hire makes a caller who has a right in one of many ways, and returns what ends it.
func (o *office) hire(i int) (c *caller, end func()) {
	name := fmt.Sprintf("c%d", i)
	c = &caller{path: "rights/data/" + name, nodes: o.nodes}
	token := func(path string, input fields) string {
		made := o.do("write", path, input)
		c.token, _ = made["client_token"].(string)
		accessor, _ := made["accessor"].(string)
		return accessor
	}
	own := func() {
		o.do("write", "sys/policies/acl/"+name, fields{"policy": `path "rights/*" { capabilities = ["create", "read", "update"] }`})
	}
	ways := []struct {
		name string
		hire func() (end func())
	}{
		{"policy deleted", func() func() {
			own()
			token("auth/token/create", fields{"policies": name})
			return func() { o.do("delete", "sys/policies/acl/"+name, nil) }
		}},
		{"policy changed", func() func() {
			own()
			token("auth/token/create", fields{"policies": name, "type": "batch"})
			return func() {
				o.do("write", "sys/policies/acl/"+name, fields{"policy": `path "rights/*" { capabilities = ["deny"] }`})
			}
		}},
		{"token revoked", func() func() {
			accessor := token("auth/token/create", fields{"policies": "rights"})
			return func() { o.do("write", "auth/token/revoke-accessor", fields{"accessor": accessor}) }
		}},
		{"token role deleted", func() func() {
			o.do("write", "auth/token/roles/"+name, fields{"allowed_policies": "rights"})
			token("auth/token/create/"+name, nil)
			return func() { o.do("delete", "auth/token/roles/"+name, nil) }
		}},
		{"role deleted", func() func() {
			o.login(c, name, "rights")
			return func() { o.do("delete", "auth/approle/role/"+name, nil) }
		}},
		{"entity disabled", func() func() {
			entity := o.login(c, name, "rights")
			return func() { o.do("write", "identity/entity/id/"+entity, fields{"disabled": true}) }
		}},
		{"member removed from a group", func() func() {
			entity := o.login(c, name, "default")
			o.do("write", "identity/group/name/"+name, fields{"policies": "rights", "member_entity_ids": []string{entity}})
			return func() { o.do("write", "identity/group/name/"+name, fields{"member_entity_ids": []string{}}) }
		}},
		{"group deleted", func() func() {
			entity := o.login(c, name, "default")
			o.do("write", "identity/group/name/"+name, fields{"policies": "rights", "member_entity_ids": []string{entity}})
			return func() { o.do("delete", "identity/group/name/"+name, nil) }
		}},
		{"certificate revoked", func() func() {
			serial := o.certify(c, name)
			return func() { o.do("delete", "sys/certificates/"+serial, nil) }
		}},
	}
	way := ways[i%len(ways)]
	c.what = fmt.Sprintf("%s (%s)", way.name, name)
	return c, way.hire()
}

// login logs a caller in by a role of their own and returns their entity.
func (o *office) login(c *caller, name, policy string) (entity string) {
	o.do("write", "auth/approle/role/"+name, fields{"role_id": name, "token_policies": policy})
	o.do("write", "auth/approle/role/"+name+"/custom-secret-id", fields{"secret_id": name})
	made := o.do("write", "auth/approle/login", fields{"role_id": name, "secret_id": name})
	c.token, _ = made["client_token"].(string)
	return fmt.Sprint(made["entity_id"])
}

// certify gives a caller a certificate in the place of a token.
func (o *office) certify(c *caller, name string) (serial string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		o.Fatal(err)
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key)
	if err != nil {
		o.Fatal(err)
	}
	made := o.do("write", "sys/certificates", fields{"name": name, "role": "ROLE_CLIENT", "certificate_request": request, "policies": []string{"rights"}})
	der, err := base64.StdEncoding.DecodeString(fmt.Sprint(made["certificate"]))
	if err != nil {
		o.Fatal(err)
	}
	c.nodes = o.connect(&tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
	serial, _ = made["serial"].(string)
	return serial
}
