//go:build linux

package clienttest_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// steady repeats calls until the test ends it, and fails the test for each that fails.
type steady struct {
	stop context.CancelFunc
	work sync.WaitGroup
	done map[string]*atomic.Int64
}

func startLoad(t *testing.T, calls map[string]func(context.Context) error) *steady {
	ctx, stop := context.WithCancel(t.Context())
	l := &steady{stop: stop, done: map[string]*atomic.Int64{}}
	for name, call := range calls {
		count := new(atomic.Int64)
		l.done[name] = count
		l.work.Go(func() {
			for ctx.Err() == nil {
				if err := call(context.WithoutCancel(ctx)); err != nil {
					t.Errorf("%s, after %d calls: %v", name, count.Load(), err)
					return
				}
				count.Add(1)
			}
		})
	}
	t.Cleanup(l.end)
	return l
}

func (l *steady) end() { l.stop(); l.work.Wait() }

// goOn waits until each kind of call has succeeded some more times.
func (l *steady) goOn(t *testing.T) {
	t.Helper()
	for name, count := range l.done {
		before := count.Load()
		testwait.Eventually(t, func() error {
			if n := count.Load() - before; n < 3 && !t.Failed() {
				return fmt.Errorf("%s: %d calls", name, n)
			}
			return nil
		})
	}
}

// strict trusts an authority as any TLS program does, and shows a certificate if the config has
// one.
func strict(t testing.TB, config client.Config) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(config.CA)
	c := &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}
	if len(config.Certificate) > 0 {
		pair, err := tls.X509KeyPair(config.Certificate, config.Key)
		if err != nil {
			t.Fatal(err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c
}

// plain makes a new connection for each call, without anything of ours.
func plain(config *tls.Config, token, url string) func(context.Context) error {
	h := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: 30 * time.Second}
	return func(ctx context.Context) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/v1/sys/mounts", nil)
		if err != nil {
			return err
		}
		r.Header.Set("X-Vault-Token", token)
		a, err := h.Do(r)
		if err != nil {
			return err
		}
		defer a.Body.Close()
		if text, _ := io.ReadAll(a.Body); a.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", a.Status, text)
		}
		return nil
	}
}

// bare is gRPC without the SDK.
func bare(t testing.TB, config client.Config, address string) conclavev1.SysClient {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(strict(t, config))))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conclavev1.NewSysClient(conn)
}

type authorityState struct {
	CA     string `json:"ca"`
	Former *struct {
		Nodes        []string          `json:"nodes"`
		Certificates []json.RawMessage `json:"certificates"`
	} `json:"former"`
}

func authorityOf(t testing.TB, c *client.Client) (s authorityState) {
	t.Helper()
	text, err := c.Call(t.Context(), "read", "sys/ca", nil)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// awaitRenewal waits until all nodes have certificates of the new authority.
func awaitRenewal(t testing.TB, c *client.Client) {
	t.Helper()
	testwait.Eventually(t, func() error {
		if s := authorityOf(t, c); s.Former == nil || len(s.Former.Nodes) > 0 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
}

// The cluster changes its authority while clients of all kinds work, and none of them notices. Once
// the former one has ended, what it has signed is refused on all nodes and ports, also on
// connections that stand.
func TestAuthorityRotatesUnderLoad(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	old := cluster.Config
	admin := clienttest.Connect(t, client.Config{Addresses: old.Addresses, CA: old.CA, Token: cluster.RootToken})
	l := startLoad(t, loads(t, cluster))
	l.goOn(t)

	if _, err := admin.Call(t.Context(), "write", "sys/ca/rotate", nil); err != nil {
		t.Fatal(err)
	}
	awaitRenewal(t, admin)
	if s := authorityOf(t, admin); len(s.Former.Certificates) != 1 {
		t.Errorf("%d certificates hang on the former authority", len(s.Former.Certificates))
	}
	l.goOn(t)
	if _, err := admin.Call(t.Context(), "write", "sys/ca/rotate", nil); err == nil {
		t.Error("a third authority begins while the first still counts")
	}

	// Those who have certificates of the old authority get new ones, as an operator would see to
	// it.
	standing := map[string]conclavev1.SysClient{}
	for _, address := range old.Addresses {
		standing[address] = bare(t, old, address)
		if _, err := standing[address].ListMounts(t.Context(), new(conclavev1.ListMountsRequest)); err != nil {
			t.Fatal(err)
		}
	}
	l.end()
	tokens := loads(t, cluster)
	delete(tokens, "certificate")
	l = startLoad(t, tokens)
	l.goOn(t)
	if _, err := admin.Call(t.Context(), "write", "sys/ca/finish", nil); err != nil {
		t.Fatal(err)
	}
	for address, sys := range standing {
		testwait.Eventually(t, func() error { // the node may not have heard of it for some milliseconds
			if _, err := sys.ListMounts(t.Context(), new(conclavev1.ListMountsRequest)); err == nil {
				return errors.New(address + " takes a certificate of the authority that has ended")
			}
			return nil
		})
		if _, err := bare(t, old, address).ListMounts(t.Context(), new(conclavev1.ListMountsRequest)); err == nil {
			t.Errorf("%s takes it on a new connection", address)
		}
	}
	for _, url := range cluster.Vault {
		if err := plain(strict(t, old), "", url)(t.Context()); err == nil || !strings.Contains(err.Error(), "403") {
			t.Errorf("%s: %v", url, err)
		}
	}
	l.goOn(t)
}

// loads are calls of all kinds of clients, which trust the first authority alone.
func loads(t *testing.T, cluster *devcluster.Cluster) map[string]func(context.Context) error {
	config := client.Config{Addresses: cluster.Config.Addresses, CA: cluster.Config.CA, Token: cluster.RootToken}
	standing := clienttest.Connect(t, config).KV("")
	if _, err := standing.Put(t.Context(), "app/first", client.Bytes([]byte("v"))); err != nil {
		t.Fatal(err)
	}
	var turn atomic.Int64
	one := func(all []string) string { return all[int(turn.Add(1))%len(all)] }
	return map[string]func(context.Context) error{
		"write": func(ctx context.Context) error {
			_, err := standing.Put(ctx, "app/db", client.Bytes([]byte("v")))
			return err
		},
		"read": func(ctx context.Context) error {
			_, err := standing.Get(ctx, "app/first")
			return err
		},
		"new SDK": func(ctx context.Context) error {
			fresh := config
			fresh.Addresses = []string{one(config.Addresses)}
			c, err := client.New(fresh)
			if err != nil {
				return err
			}
			_, err = c.Sys().ListMounts(ctx, new(conclavev1.ListMountsRequest))
			return errors.Join(err, c.Close())
		},
		"certificate": func(ctx context.Context) error {
			c, err := client.New(cluster.Config)
			if err != nil {
				return err
			}
			_, err = c.Sys().ListMounts(ctx, new(conclavev1.ListMountsRequest))
			return errors.Join(err, c.Close())
		},
		"plain TLS": func(ctx context.Context) error {
			return plain(strict(t, config), cluster.RootToken, one(cluster.Vault))(ctx)
		},
		"plain gRPC": func(ctx context.Context) error {
			conn, err := grpc.NewClient(one(config.Addresses), grpc.WithTransportCredentials(credentials.NewTLS(strict(t, config))))
			if err != nil {
				return err
			}
			_, err = conclavev1.NewSysClient(conn).Status(ctx, new(conclavev1.StatusRequest))
			return errors.Join(err, conn.Close())
		},
	}
}

// A context follows the cluster from one authority to the next, and forgets the one that has ended.
func TestContextFollowsTheAuthority(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	cluster := clienttest.Start(t, 1)
	config := client.Config{Addresses: cluster.Config.Addresses, CA: cluster.Config.CA, Token: cluster.RootToken}
	if _, err := client.WriteContext("", config); err != nil {
		t.Fatal(err)
	}
	trusted := func() string {
		t.Helper()
		kept, err := client.ReadContext("")
		if err != nil {
			t.Fatal(err)
		}
		c, err := client.New(kept)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Sys().ListMounts(t.Context(), new(conclavev1.ListMountsRequest)); err != nil {
			t.Fatal(err)
		}
		if kept, err = client.ReadContext(""); err != nil || kept.Token != config.Token {
			t.Fatalf("the context has changed: %v, %v", kept, err)
		}
		return string(kept.CA)
	}
	call := func(path string) {
		t.Helper()
		if _, err := clienttest.Connect(t, config).Call(t.Context(), "write", path, nil); err != nil {
			t.Fatal(err)
		}
	}
	old := trusted()
	call("sys/ca/rotate")
	admin := clienttest.Connect(t, config)
	awaitRenewal(t, admin)
	next := authorityOf(t, admin).CA
	if got := trusted(); got != old+next && got != next+old {
		t.Errorf("while both count, the context has\n%s", got)
	}
	call("sys/ca/finish")
	testwait.Eventually(t, func() error {
		if got := trusted(); got != next {
			return errors.New("after the end, the context has\n" + got)
		}
		return nil
	})

	// Whoever has kept the first authority alone can check what the newest one has signed.
	call("sys/namespaces/team")
	receipt, err := admin.Call(t.Context(), "delete", "sys/namespaces/team", nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.VerifyReceipt(receipt, client.PEM(old)); err != nil {
		t.Error(err)
	}
	if _, err := client.VerifyReceipt(receipt, clienttest.Start(t, 1).Config.CA); err == nil {
		t.Error("another cluster's authority vouches for the receipt")
	}
}
