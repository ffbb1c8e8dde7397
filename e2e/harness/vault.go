//go:build linux

package harness

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Vault is a cluster to measure beside, with Raft storage and TLS.
type Vault struct {
	t       testing.TB
	program string
	client  *http.Client
	// Address is the URL of the active node, CA its authority as PEM, and Token the root token.
	Address, CA, Token string
	// Addresses are the URLs of all nodes that StartVault started.
	Addresses []string
	// Dir is a folder that the test may use, too.
	Dir  string
	PIDs []int
	// Keys are the unseal keys. The server of StartSourceVault needs three.
	Keys []string
	// ConfigFile and CertFile belong to the last node. CertFile also has the private key.
	ConfigFile, CertFile string
	// Kill stops the last node and waits for it.
	Kill func()
}

// VaultProgram returns the path of Vault 2.0.1, the reference. Without it the test is skipped.
func VaultProgram(t testing.TB) string {
	t.Helper()
	program, err := exec.LookPath("vault")
	if err != nil || !strings.HasPrefix(vaultVersion(), "Vault v2.0.1") {
		t.Skip("needs Vault 2.0.1 (conda-forge package vault=2.0.1)")
	}
	return program
}

var vaultVersion = sync.OnceValue(func() string {
	out, _ := exec.Command("vault", "version").Output() // empty if it does not run
	return string(out)
})

// StartVault starts so many nodes, with a KV mount of version 2 at secret/.
func StartVault(t testing.TB, nodes int) *Vault {
	v, authority := newVault(t)
	network := testnet.Reserve()
	first := v.startNode(authority, network+".1", "", "")
	v.Address, v.Addresses = first, []string{first}
	var made struct {
		Keys []string `json:"keys"`
		Root string   `json:"root_token"`
	}
	v.await("PUT", "sys/init", map[string]int{"secret_shares": 1, "secret_threshold": 1}, &made)
	v.Token, v.Keys = made.Root, made.Keys
	unseal := map[string]string{"key": made.Keys[0]}
	v.await("PUT", "sys/unseal", unseal, nil)
	v.await("POST", "sys/mounts/secret", map[string]any{"type": "kv", "options": map[string]string{"version": "2"}}, nil)
	v.await("POST", "secret/data/first", map[string]any{"data": map[string]string{"a": "b"}}, nil) // the mount is upgraded in the background
	for i := 2; i <= nodes; i++ {
		v.Address = v.startNode(authority, fmt.Sprintf("%s.%d", network, i), "", "")
		v.Addresses = append(v.Addresses, v.Address)
		v.await("PUT", "sys/storage/raft/join", map[string]string{"leader_api_addr": first, "leader_ca_cert": v.CA}, nil)
		v.await("PUT", "sys/unseal", unseal, nil)
	}
	v.Address = first
	testwait.Within(t, 2*time.Minute, func() error {
		var r struct {
			Data struct {
				Config struct{ Servers []struct{ Voter bool } }
			}
		}
		if err := v.Call("GET", "sys/storage/raft/configuration", nil, &r); err != nil {
			return err
		}
		servers := r.Data.Config.Servers
		if len(servers) < nodes || slices.Contains(servers, struct{ Voter bool }{false}) {
			return fmt.Errorf("not all of Vault's %d nodes vote: %v", nodes, servers)
		}
		return nil
	})
	return v
}

// VaultName is the DNS name in the certificates of a Vault. It does not resolve.
const VaultName = "vault.test"

// StartSourceVault starts an empty node to import from. Seal is a seal block, or empty for unseal
// keys. Settings are more lines of its configuration.
func StartSourceVault(t testing.TB, seal string, settings ...string) *Vault {
	v, authority := newVault(t)
	v.Address = v.startNode(authority, testnet.Reserve()+".1", "performance_multiplier = 1", strings.Join(append(settings, seal), "\n"))
	shares := map[string]int{"secret_shares": 5, "secret_threshold": 3}
	if seal != "" {
		shares = map[string]int{"recovery_shares": 1, "recovery_threshold": 1}
	}
	var made struct {
		Keys []string `json:"keys_base64"`
		Root string   `json:"root_token"`
	}
	v.await("PUT", "sys/init", shares, &made)
	v.Token, v.Keys = made.Root, made.Keys
	for _, key := range v.Keys {
		v.await("PUT", "sys/unseal", map[string]string{"key": key}, nil)
	}
	v.await("GET", "sys/mounts", nil, nil)
	return v
}

func newVault(t testing.TB) (*Vault, *testca.Pair) {
	authority := testca.New(t, "vault")
	return &Vault{t: t, program: VaultProgram(t), Dir: t.TempDir(), CA: authority.PEM(), client: HTTPS(t, authority.PEM())}, authority
}

// startNode returns the URL of a new node, which has additional settings for Raft and the server.
func (v *Vault) startNode(authority *testca.Pair, host, raft, server string) string {
	dir := filepath.Join(v.Dir, host)
	leaf := authority.Issue(x509.Certificate{DNSNames: []string{VaultName}, IPAddresses: []net.IP{net.ParseIP(host)}})
	config := fmt.Sprintf(`storage "raft" {
  path    = %[1]q
  node_id = %[2]q
  %[3]s
}
listener "tcp" {
  address       = "%[2]s:8200"
  tls_cert_file = "%[1]s/node.pem"
  tls_key_file  = "%[1]s/node.pem"
}
api_addr      = "https://%[2]s:8200"
cluster_addr  = "https://%[2]s:8201"
disable_mlock = true
%[4]s`, dir, host, raft, server)
	v.ConfigFile, v.CertFile = filepath.Join(dir, "vault.hcl"), filepath.Join(dir, "node.pem")
	err := errors.Join(os.Mkdir(dir, 0o700),
		os.WriteFile(filepath.Join(v.Dir, "ca.pem"), []byte(v.CA), 0o600),
		os.WriteFile(v.CertFile, []byte(leaf.PEM()+leaf.KeyPEM()), 0o600),
		os.WriteFile(v.ConfigFile, []byte(config), 0o600))
	if err != nil {
		v.t.Fatal(err)
	}
	v.PIDs = append(v.PIDs, 0)
	v.Start()
	return "https://" + host + ":8200"
}

// Start starts the last node, which is sealed. Call it only after Kill.
func (v *Vault) Start() {
	x := exec.Command(v.program, "server", "-config", v.ConfigFile)
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := x.Start(); err != nil {
		v.t.Fatal(err)
	}
	v.PIDs[len(v.PIDs)-1] = x.Process.Pid
	v.Kill = sync.OnceFunc(func() { _ = x.Process.Kill(); _ = x.Wait() })
	v.t.Cleanup(v.Kill)
}

func (v *Vault) await(method, path string, input, output any) {
	v.t.Helper()
	testwait.Within(v.t, 2*time.Minute, func() error { return v.Call(method, path, input, output) })
}

// HTTPS returns a client of HTTP/1.1 that trusts an authority, given as PEM, and keeps the
// connections of 64 workers.
func HTTPS(t testing.TB, authority string) *http.Client {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(authority)) {
		t.Fatal("the authority's certificate does not parse")
	}
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}, MaxIdleConnsPerHost: 64, DisableCompression: true,
	}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: time.Minute}
}

// Call makes a request as root. Output may be nil.
func (v *Vault) Call(method, path string, input, output any) error {
	text, err := json.Marshal(input)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(context.Background(), method, v.Address+"/v1/"+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	r.Header.Set("X-Vault-Token", v.Token)
	answer, err := v.client.Do(r)
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }()
	if answer.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s", method, path, answer.Status)
	}
	if output == nil {
		_, err := io.Copy(io.Discard, answer.Body) // or the connection is closed
		return err
	}
	return json.NewDecoder(answer.Body).Decode(output)
}

// Environment is that of Vault's commands as root.
func (v *Vault) Environment() []string {
	return append(os.Environ(), "HOME="+v.Dir, "VAULT_ADDR="+v.Address, "VAULT_TOKEN="+v.Token, "VAULT_CACERT="+filepath.Join(v.Dir, "ca.pem"))
}

// Run runs a command of Vault as root.
func (v *Vault) Run(args ...string) {
	v.t.Helper()
	x := exec.CommandContext(v.t.Context(), v.program, args...)
	x.Env = v.Environment()
	if out, err := x.CombinedOutput(); err != nil {
		v.t.Fatalf("vault %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}
