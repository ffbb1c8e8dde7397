//go:build accept && linux

package speed

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// etcd is a cluster of three nodes with mutual TLS and default settings, and a client of its
// leader.
type etcd struct {
	pids []int
	conn *grpc.ClientConn
}

// buildEtcd returns the version that tools/pinned/etcd names.
func buildEtcd(t *testing.T) string {
	binary := filepath.Join(harness.Root(), "bin", "etcd")
	build := exec.Command("go", "build", "-o", binary, "go.etcd.io/etcd/server/v3")
	build.Dir = filepath.Join(harness.Root(), "tools", "pinned", "etcd")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}

func startEtcd(t *testing.T) *etcd {
	binary, dir, network, authority := buildEtcd(t), t.TempDir(), testnet.Reserve(), testca.New(t, "etcd")
	hosts, addresses := []string{network + ".1", network + ".2", network + ".3"}, []net.IP{net.IPv4(127, 0, 0, 1)} // the source of peer connections
	var peers []string
	for _, host := range hosts {
		peers, addresses = append(peers, fmt.Sprintf("%s=https://%[1]s:2380", host)), append(addresses, net.ParseIP(host))
	}
	leaf, ca, pair := authority.Issue(x509.Certificate{IPAddresses: addresses}), filepath.Join(dir, "ca.pem"), filepath.Join(dir, "node.pem")
	if err := errors.Join(os.WriteFile(ca, []byte(authority.PEM()), 0o600), os.WriteFile(pair, []byte(leaf.PEM()+leaf.KeyPEM()), 0o600)); err != nil {
		t.Fatal(err)
	}
	e := new(etcd)
	for _, host := range hosts {
		clientURL, peerURL := "https://"+host+":2379", "https://"+host+":2380"
		node := exec.Command(binary, "--name", host, "--data-dir", filepath.Join(dir, host), "--initial-cluster", strings.Join(peers, ","),
			"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL, "--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL,
			"--listen-metrics-urls", "http://"+host+":2381", "--tls-min-version", "TLS1.3",
			// Without a port of its own for HTTP, etcd serves gRPC through Go's slower HTTP/2
			// server.
			"--listen-client-http-urls", "https://"+host+":2382",
			"--client-cert-auth", "--trusted-ca-file", ca, "--cert-file", pair, "--key-file", pair,
			"--peer-client-cert-auth", "--peer-trusted-ca-file", ca, "--peer-cert-file", pair, "--peer-key-file", pair)
		node.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = node.Process.Kill(); _ = node.Wait() })
		e.pids = append(e.pids, node.Process.Pid)
	}
	roots := x509.NewCertPool()
	roots.AddCert(authority.Certificate)
	identity := tls.Certificate{Certificate: [][]byte{leaf.Certificate.Raw}, PrivateKey: leaf.Key}
	var err error
	e.conn, err = grpc.NewClient("passthrough:///"+etcdLeader(t, hosts)+":2379", grpc.WithNoProxy(),
		grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{identity}, MinVersion: tls.VersionTLS13})),
		// Like the SDK's, fixed windows spare the server the pings of gRPC's flow control.
		grpc.WithInitialWindowSize(2<<20), grpc.WithInitialConnWindowSize(8<<20), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.conn.Close() })
	forEach(t, secrets, func(i int) error { return e.put(t.Context(), i) })
	return e
}

func etcdLeader(t *testing.T, hosts []string) (leader string) {
	testwait.Eventually(t, func() error {
		for _, leader = range hosts {
			r, err := http.Get("http://" + leader + ":2381/metrics")
			if err != nil {
				return err
			}
			metrics, _ := io.ReadAll(r.Body)
			_ = r.Body.Close()
			if strings.Contains(string(metrics), "\netcd_server_is_leader 1\n") {
				return nil
			}
		}
		return errors.New("etcd has no leader")
	})
	return leader
}

// request sends a message whose first fields are bytes, so that this module needs none of etcd's.
// It returns the size of the response.
func (e *etcd) request(ctx context.Context, method string, fields ...[]byte) (int, error) {
	var wire []byte
	for i, field := range fields {
		wire = protowire.AppendBytes(protowire.AppendTag(wire, protowire.Number(i+1), protowire.BytesType), field)
	}
	in, out := new(emptypb.Empty), new(emptypb.Empty)
	in.ProtoReflect().SetUnknown(wire)
	err := e.conn.Invoke(ctx, "/etcdserverpb.KV/"+method, in, out)
	return len(out.ProtoReflect().GetUnknown()), err
}

func (e *etcd) put(ctx context.Context, i int) error {
	_, err := e.request(ctx, "Put", []byte(secretOf(i)), make([]byte, valueSize))
	return err
}

func (e *etcd) puts(clients int) load.Way {
	return load.Way{PIDs: e.pids, Workers: clients, Call: func(ctx context.Context, _ int) error { return e.put(ctx, rand.IntN(secrets)) }}
}

// gets are linearizable, which is the default.
func (e *etcd) gets(clients int) load.Way {
	return load.Way{PIDs: e.pids, Workers: clients, Call: func(ctx context.Context, _ int) error {
		size, err := e.request(ctx, "Range", []byte(secretOf(rand.IntN(secrets))))
		if err == nil && size < valueSize {
			err = errors.New("etcd has returned no value")
		}
		return err
	}}
}
