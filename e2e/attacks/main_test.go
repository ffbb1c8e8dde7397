//go:build linux

// Package attacks is what people try who should not, and what programs send that are broken.
//
// Its tables go over every method of the API, which is read from the contract: a new method without
// a row fails. Most tests attack a cluster in their own process; those behind the build tag
// "accept" attack processes.
package attacks

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// target is a cluster in this process, with all that its attackers and its operators know of it.
type target struct {
	*devcluster.Cluster
	dir   string
	nodes []devcluster.Address
	logs  *journal
}

// journal is what all nodes have logged.
type journal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(b)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

// start runs a cluster of n nodes until the test ends. Clusters wait more than they work, so the
// tests run beside each other.
func start(t testing.TB, n int) *target {
	t.Helper()
	if test, ok := t.(*testing.T); ok {
		test.Parallel()
	}
	g := &target{dir: t.TempDir(), nodes: clienttest.Addresses(n), logs: new(journal)}
	logger := slog.New(slog.NewJSONHandler(io.MultiWriter(t.Output(), g.logs), &slog.HandlerOptions{Level: slog.LevelDebug}))
	var err error
	g.Cluster, err = devcluster.Start(within(t, 2*time.Minute), devcluster.Options{Dir: g.dir, Nodes: g.nodes, Logger: logger})
	if err != nil {
		t.Fatalf("the cluster does not start: %v", err)
	}
	t.Cleanup(func() {
		if err := g.Stop(); err != nil {
			t.Errorf("the cluster does not end well: %v", err)
		}
	})
	return g
}

// within bounds what happens at once unless something is broken.
func within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func soon(t testing.TB) context.Context { return within(t, time.Minute) }

// data is the data directory of a node, counted from 0.
func (g *target) data(i int) string { return filepath.Join(g.dir, []string{"n1", "n2", "n3"}[i]) }

func (g *target) api(i int) string  { return g.nodes[i].Listen.API }
func (g *target) peer(i int) string { return g.nodes[i].Listen.Peer }

// operator is the well-behaved client of the operator, for all nodes or for one.
func (g *target) operator(t testing.TB, nodes ...int) *client.Client {
	config := g.Config
	for i, n := range nodes {
		if i == 0 {
			config.Addresses = nil
		}
		config.Addresses = append(config.Addresses, g.api(n))
	}
	return clienttest.Connect(t, config)
}

// identity is what a connection shows of its caller: a certificate, a token or nothing.
type identity struct {
	certificate *tls.Certificate
	token       string
}

func keyPair(t testing.TB, certificate, key []byte) *tls.Certificate {
	t.Helper()
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	return &pair
}

func (g *target) asOperator(t testing.TB) identity {
	return identity{certificate: keyPair(t, g.Config.Certificate, g.Config.Key)}
}

// GetRequestMetadata sends the token. It implements credentials.PerRPCCredentials.
func (i identity) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if i.token == "" {
		return nil, nil
	}
	return map[string]string{"authorization": "Bearer " + i.token}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (identity) RequireTransportSecurity() bool { return true }

// connect opens a connection as an attacker has it: it trusts every server, repeats nothing and
// hides nothing.
func connect(t testing.TB, address string, who identity, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	return connectBy(t, address, &tls.Config{InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if who.certificate == nil {
			return new(tls.Certificate), nil
		}
		return who.certificate, nil
	}}, append(options, grpc.WithPerRPCCredentials(who))...)
}

func connectBy(t testing.TB, address string, config *tls.Config, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	c, err := grpc.NewClient("passthrough:///"+address, append([]grpc.DialOption{
		grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithDisableRetry(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64 << 20)),
	}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// revision is the newest state of a node: it tells whether anything at all was written.
func revision(t testing.TB, c grpc.ClientConnInterface) uint64 {
	t.Helper()
	r, err := conclavev1.NewSysClient(c).Status(soon(t), &conclavev1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if r.Revision == nil {
		t.Fatal("the status does not tell the revision")
	}
	return r.Revision.Index
}

// changedBy reports whether an attempt changes the state. The leader's own jobs also write, but not
// during every attempt. Prepare, if set, runs before each one.
func (w *world) changedBy(t testing.TB, prepare, attempt func()) bool {
	t.Helper()
	for range 4 {
		if prepare != nil {
			prepare()
		}
		before := revision(t, w.conn)
		if attempt(); revision(t, w.conn) == before {
			return false
		}
	}
	return true
}

func TestMain(m *testing.M) { testsize.HeavyPackage(m) }
