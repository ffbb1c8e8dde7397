//go:build linux

package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/pires/go-proxyproto"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// proxied is a cluster that trusts two proxy addresses. Proxies listen on the host of their node,
// so that its certificate is valid for them.
type proxied struct {
	*devcluster.Cluster
	t     *testing.T
	hosts []string
	// The proxies connect from httpProxy and tcpProxy. Only the client app may log in.
	httpProxy, tcpProxy, app, other string
}

// The ports of the proxies: plain HTTP with X-Forwarded-For, both versions of the PROXY protocol
// for the HTTP port, and version 2 for the gRPC port.
const forwardedPort, v1Port, v2Port, grpcPort = ":9200", ":9201", ":9202", ":9210"

func startProxied(t *testing.T) *proxied {
	nodes := clienttest.Addresses(2)
	network := strings.TrimSuffix(nodes[0].Host, "1")
	p := &proxied{t: t, httpProxy: network + "100", tcpProxy: network + "101", app: network + "50", other: network + "51"}
	for i := range nodes {
		nodes[i].Listen.Proxy = &server.Proxy{ForwardedForAddrs: []string{p.httpProxy}, ProtocolAddrs: []string{p.tcpProxy + "/32"}}
		p.hosts = append(p.hosts, nodes[i].Host)
	}
	var err error
	if p.Cluster, err = devcluster.Start(t.Context(), devcluster.Options{Dir: t.TempDir(), Nodes: nodes, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Stop() })
	return p
}

func dialerFrom(address string) *net.Dialer {
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
}

func (p *proxied) transport(from string) *http.Transport {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(p.Config.CA)
	return &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DialContext: dialerFrom(from).DialContext, DisableKeepAlives: true}
}

// post sends a request that claims to come from app, and returns the status and the request ID.
func (p *proxied) post(from, url, token, body string) (status int, id string) {
	p.t.Helper()
	r, err := http.NewRequestWithContext(p.t.Context(), "POST", url, strings.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	r.Header.Set("X-Vault-Token", token)
	r.Header.Set("X-Forwarded-For", p.app)
	response, err := p.transport(from).RoundTrip(r)
	if err != nil {
		p.t.Fatal(err)
	}
	_ = response.Body.Close()
	return response.StatusCode, response.Header.Get("X-Request-Id")
}

// check sends requests through the proxies of both nodes, one of which forwards writes.
func (p *proxied) check() {
	t, operator := p.t, clienttest.Connect(p.t, p.Config)
	write := func(path string, input map[string]any) {
		t.Helper()
		if _, err := operator.Call(t.Context(), "write", path, input); err != nil {
			t.Fatal(path, err)
		}
	}
	audited := func(path, id, want string) {
		t.Helper()
		testwait.Eventually(t, func() error {
			var found struct {
				Entries []struct {
					Remote string
					ID     string `json:"request_id"`
				}
			}
			text, err := operator.Call(t.Context(), "read", "sys/audit-search/"+path, nil)
			if err != nil {
				return err
			}
			if err := json.Unmarshal(text, &found); err != nil {
				return err
			}
			for _, e := range found.Entries {
				if (id == "" || e.ID == id) && strings.HasPrefix(e.Remote, want+":") {
					return nil
				}
			}
			return fmt.Errorf("no audit record of request %q has the address %s: %s", id, want, text)
		})
	}
	write("sys/auth/approle", map[string]any{"type": "approle"})
	write("auth/approle/role/app", map[string]any{"role_id": "app", "bind_secret_id": false, "token_bound_cidrs": p.app, "secret_id_bound_cidrs": p.app})
	write("sys/auth/approle/tune", map[string]any{"user_lockout_config": map[string]any{"lockout_disable": true}})
	const login = "/v1/auth/approle/login"
	for n, host := range p.hosts {
		direct := "https://" + host + ":8200"
		for i, via := range []string{"http://" + host + forwardedPort, "https://" + host + v1Port, "https://" + host + v2Port, direct} {
			status, id := p.post(p.app, via+login, "", `{"role_id":"app"}`)
			if status != http.StatusOK {
				t.Fatalf("the bound client's login through %s: status %d", via, status)
			}
			audited("auth/approle/login", id, p.app)
			if status, _ := p.post(p.other, via+login, "", `{"role_id":"app"}`); status != http.StatusBadRequest {
				t.Errorf("another client's login through %s: status %d", via, status)
			}

			path := fmt.Sprintf("secret/data/limited%d%d", n, i)
			write(fmt.Sprintf("sys/quotas/rate-limit/q%d%d", n, i), map[string]any{"path": path, "rate": 4, "interval": "24h", "group_by": "ip"})
			put := func(from string) int {
				status, _ := p.post(from, via+"/v1/"+path, p.RootToken, `{"data":{"a":"b"}}`)
				return status
			}
			testwait.Eventually(t, func() error {
				if status := put(p.other); status != http.StatusTooManyRequests {
					return fmt.Errorf("the quota through %s is not used up: status %d", via, status)
				}
				return nil
			})
			if status := put(p.app); status != http.StatusOK {
				t.Errorf("a client shares another's quota through %s: status %d", via, status)
			}
		}

		config, path := p.Config, fmt.Sprintf("secret/data/grpc%d", n)
		config.Addresses = []string{host + grpcPort}
		if _, err := clienttest.Connect(t, config).Call(t.Context(), "write", path, map[string]any{"data": map[string]string{"a": "b"}}); err != nil {
			t.Fatal(err)
		}
		audited(path, "", "127.0.0.1") // the source address of loopback connections
	}
}

func TestClientAddressBehindProxies(t *testing.T) {
	t.Parallel()
	p := startProxied(t)
	for _, host := range p.hosts {
		forwarder := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: host + ":8200"})
		forwarder.Transport = p.transport(p.httpProxy)
		s := &httptest.Server{Listener: p.listen(host + forwardedPort), Config: &http.Server{Handler: forwarder}}
		s.Start()
		t.Cleanup(s.Close)
		p.relay(host+v1Port, host+":8200", 1)
		p.relay(host+v2Port, host+":8200", 2)
		p.relay(host+grpcPort, host+":8210", 2)
	}
	p.check()
}

func (p *proxied) listen(address string) net.Listener {
	l, err := net.Listen("tcp", address)
	if err != nil {
		p.t.Fatal(err)
	}
	return l
}

// relay is a TCP proxy that sends a PROXY protocol header.
func (p *proxied) relay(from, to string, version byte) {
	l := p.listen(from)
	var running sync.WaitGroup
	p.t.Cleanup(func() { _ = l.Close(); running.Wait() })
	running.Go(func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			running.Go(func() {
				defer func() { _ = in.Close() }()
				out, err := dialerFrom(p.tcpProxy).Dial("tcp", to)
				if err != nil {
					return
				}
				defer context.AfterFunc(p.t.Context(), func() { _ = out.Close() })()
				_, _ = proxyproto.HeaderProxyFromAddrs(version, in.RemoteAddr(), in.LocalAddr()).WriteTo(out)
				running.Go(func() { _, _ = io.Copy(out, in); _ = out.Close() })
				_, _ = io.Copy(in, out)
			})
		}
	})
}

func TestClientAddressBehindHAProxy(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it runs HAProxy")
	program, err := exec.LookPath("haproxy")
	if err != nil {
		t.Skip("needs haproxy (Debian package haproxy)")
	}
	p, dir := startProxied(t), t.TempDir()
	config := "defaults\n  timeout connect 1m\n  timeout client 1m\n  timeout server 1m\n"
	for n, host := range p.hosts {
		config += fmt.Sprintf("listen http%d\n  mode http\n  bind %s\n  option forwardfor\n  server node %s:8200 source %s ssl verify required ca-file ca.pem\n",
			n, host+forwardedPort, host, p.httpProxy)
		for i, way := range [][3]string{{v1Port, ":8200", "send-proxy"}, {v2Port, ":8200", "send-proxy-v2"}, {grpcPort, ":8210", "send-proxy-v2"}} {
			config += fmt.Sprintf("listen tcp%d%d\n  mode tcp\n  bind %s\n", n, i, host+way[0])
			check := ""
			if way[1] == ":8200" { // the health check of the manual
				config, check = config+"  option httpchk GET /v1/sys/health\n", "check check-send-proxy check-ssl ca-file ca.pem"
			}
			config += fmt.Sprintf("  server node %s source %s %s %s\n", host+way[1], p.tcpProxy, way[2], check)
		}
	}
	for name, text := range map[string]string{"haproxy.cfg": config, "ca.pem": string(p.Config.CA)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	x := exec.CommandContext(t.Context(), program, "-db", "-f", "haproxy.cfg")
	x.Dir, x.Stdout, x.Stderr, x.SysProcAttr = dir, t.Output(), t.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := x.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = x.Wait() })
	testwait.Eventually(t, func() error {
		c, err := net.Dial("tcp", p.hosts[1]+grpcPort) // the last that it binds
		if err != nil {
			return err
		}
		return c.Close()
	})
	p.check()
}

func TestProxySettings(t *testing.T) {
	t.Parallel()
	read := func(settings string) error {
		path := filepath.Join(t.TempDir(), "node.hcl")
		text := "node_id = \"n1\"\ndata_dir = \"/data\"\nadvertise = \"10.0.0.1\"\nlisten {\nproxy {\n" + settings + "\n}\n}\n"
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := server.ReadConfig(path)
		return err
	}
	if err := read("x_forwarded_for_authorized_addrs = [\"10.0.0.1\", \"fd00::/8\"]\nproxy_protocol_ports = [\"api\"]"); err != nil {
		t.Error(err)
	}
	for name, value := range map[string]string{
		"x_forwarded_for_authorized_addrs": `["proxy.example"]`, "x_forwarded_for_hop_skips": "-1",
		"proxy_protocol_authorized_addrs": `["10.0.0.0/33"]`, "proxy_protocol_ports": `["peer"]`,
	} {
		if err := read(name + " = " + value); err == nil || !strings.Contains(err.Error(), "listen.proxy."+name) {
			t.Errorf("%s = %s: got %v", name, value, err)
		}
	}
}
