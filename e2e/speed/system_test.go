//go:build accept && linux

// Package speed measures clusters of real processes: beside empty servers, beside Vault, on a slow
// disk, and with many secrets. docs/reference/performance.md describes the method.
package speed

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const (
	valueSize   = 256
	mostClients = 64
	// tokenTTL is short, so that a measurement includes the removal of its tokens.
	tokenTTL = "3s"
)

// secrets is the number of secrets from which each request picks one at random.
var secrets = testsize.Rounds(10_000, mostClients)

// system is a cluster that speaks Vault's HTTP API.
type system struct {
	t    *testing.T
	pids []int
	web  *http.Client
	// urls are the nodes that the clients are spread over.
	urls []string
	// allURLs are all nodes of the cluster.
	allURLs []string
	// token has a policy that allows the requests below and no others.
	token                        string
	read, write, login, newToken request
	// root is the token that prepare began with.
	root string
}

// request is one kind of call. A path that ends with a slash gets the number of a secret.
type request struct {
	method, path string
	body         []byte
}

// startCluster starts three nodes, which can be profiled if PROFILE names a folder.
func startCluster(t *testing.T, o harness.Options) *harness.Cluster {
	o.Build = harness.Profiled()
	return harness.Start(t, o)
}

// conclave returns a cluster as a system whose clients call the given nodes.
func conclave(t *testing.T, c *harness.Cluster, nodes ...*harness.Node) *system {
	s := &system{t: t, pids: pidsOf(c), web: harness.HTTPS(t, string(c.Config().CA)), urls: urlsOf(nodes), allURLs: urlsOf(c.Nodes), token: c.RootToken}
	s.prepare()
	return s
}

func urlsOf(nodes []*harness.Node) (urls []string) {
	for _, n := range nodes {
		urls = append(urls, n.HTTP())
	}
	return urls
}

// at returns the same system with its clients spread over other nodes.
func (s *system) at(urls ...string) *system {
	other := *s
	other.urls = urls
	return &other
}

func pidsOf(c *harness.Cluster) (pids []int) {
	for _, n := range c.Nodes {
		pids = append(pids, n.PID())
	}
	return pids
}

// prepare makes what the requests need, and trades the root token for one with a policy.
func (s *system) prepare() {
	s.root = s.token
	s.must("PUT", "sys/policies/acl/app", `{"policy": %q}`, `path "secret/data/speed/*" { capabilities = ["create", "read", "update"] }
path "auth/token/create" { capabilities = ["update"] }`)
	s.must("POST", "sys/auth/approle", `{"type": "approle"}`)
	s.must("POST", "auth/approle/role/app", `{"token_ttl": %q, "token_policies": ["app"]}`, tokenTTL)
	role := s.must("GET", "auth/approle/role/app/role-id", "").Data.RoleID
	id := s.must("POST", "auth/approle/role/app/secret-id", "").Data.SecretID
	s.read = request{"GET", "secret/data/speed/", nil}
	s.write = request{"POST", "secret/data/speed/", fmt.Appendf(nil, `{"data":{"value":%q}}`, strings.Repeat("x", valueSize))}
	s.login = request{"POST", "auth/approle/login", fmt.Appendf(nil, `{"role_id":%q,"secret_id":%q}`, role, id)}
	s.newToken = request{"POST", "auth/token/create", fmt.Appendf(nil, `{"ttl":%q}`, tokenTTL)}
	s.token = s.must("POST", "auth/token/create", `{"policies": ["app"], "ttl": "2h"}`).Auth.ClientToken
	forEach(s.t, secrets, func(i int) error {
		_, err := s.send(s.t.Context(), request{"POST", s.write.path + strconv.Itoa(i), s.write.body}, i)
		return err
	})
}

// forEach calls do concurrently with each number below count.
func forEach(t *testing.T, count int, do func(i int) error) {
	var group sync.WaitGroup
	for worker := range mostClients {
		group.Go(func() {
			for i := worker; i < count && !t.Failed(); i += mostClients {
				if err := do(i); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if group.Wait(); t.Failed() {
		t.FailNow()
	}
}

// answer has the fields that prepare needs.
type answer struct {
	Data struct {
		RoleID   string `json:"role_id"`
		SecretID string `json:"secret_id"`
	}
	Auth struct {
		ClientToken string `json:"client_token"`
	}
}

func (s *system) must(method, path, body string, args ...any) (a answer) {
	s.t.Helper()
	text, err := s.send(s.t.Context(), request{method, path, fmt.Appendf(nil, body, args...)}, 0)
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &a)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return a
}

// send makes a request as one of the clients. An answer that is no success is an error.
func (s *system) send(ctx context.Context, x request, worker int) ([]byte, error) {
	url := s.urls[worker%len(s.urls)] + "/v1/" + x.path
	if strings.HasSuffix(url, "/") {
		url += strconv.Itoa(rand.IntN(secrets))
	}
	r, err := http.NewRequestWithContext(ctx, x.method, url, bytes.NewReader(x.body))
	if err != nil {
		return nil, err
	}
	if !strings.HasSuffix(x.path, "/login") {
		r.Header.Set("X-Vault-Token", s.token)
	}
	a, err := s.web.Do(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = a.Body.Close() }()
	text, err := io.ReadAll(a.Body)
	if err == nil && a.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s answers %s: %s", x.method, url, a.Status, text)
	}
	return text, err
}

// way has so many clients repeat a request.
func (s *system) way(x request, clients int) load.Way {
	return load.Way{PIDs: s.pids, Workers: clients, Call: func(ctx context.Context, worker int) error {
		_, err := s.send(ctx, x, worker)
		return err
	}}
}

func secretOf(i int) string { return "speed/" + strconv.Itoa(i) }

// gets has so many clients read over gRPC.
func gets(kv *client.KV, pids []int, clients int) load.Way {
	return load.Way{PIDs: pids, Workers: clients, Call: func(ctx context.Context, _ int) error {
		_, err := kv.Get(ctx, secretOf(rand.IntN(secrets)))
		return err
	}}
}

var value = client.Bytes(make([]byte, valueSize))

// puts has so many clients write over gRPC.
func puts(kv *client.KV, pids []int, clients int) load.Way {
	return load.Way{PIDs: pids, Workers: clients, Call: func(ctx context.Context, _ int) error {
		_, err := kv.Put(ctx, secretOf(rand.IntN(secrets)), value)
		return err
	}}
}

// inTurns measures ways in turns of the given length, or for a moment in a short run.
func inTurns(t *testing.T, rounds int, turn time.Duration, ways ...load.Way) []load.Measurement {
	t.Helper()
	if testsize.Short() {
		rounds, turn = 1, 80*time.Millisecond
	}
	return load.InTurns(t, rounds, turn, ways...)
}

// profile keeps CPU profiles of the nodes under a load, if PROFILE names a folder.
func profile(t *testing.T, c *harness.Cluster, name string, w load.Way) {
	c.Profile(t, name, func() { load.Measure(t, nil, w.Workers, 6*time.Second, w.Call) })
}

// milliseconds formats a latency.
func milliseconds(d time.Duration) string { return fmt.Sprintf("%.2f ms", d.Seconds()*1000) }
