//go:build accept && linux

// Package examples runs the clients in examples/ against a cluster of processes.
package examples

import (
	"bufio"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func file(t *testing.T, content []byte) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(name, content, 0o600))
	return name
}

// workload returns the variables of a JWT login. Its tokens expire during the test.
func workload(t *testing.T, c *harness.Cluster) []string {
	key, err := ca.NewKey()
	must(t, err)
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	must(t, err)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil)
	must(t, err)
	token, err := jwt.Signed(signer).Claims(map[string]any{"sub": "app", "aud": "conclave", "exp": time.Now().Add(time.Hour).Unix()}).Serialize()
	must(t, err)
	c.Run(`path "secret/*" { capabilities = ["create", "read", "update", "list"] }`, "policy", "write", "app", "-")
	c.Run("", "auth", "enable", "jwt")
	c.Run("", "write", "auth/jwt/config", "jwt_validation_pubkeys=@"+file(t, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public})))
	c.Run("", "write", "auth/jwt/role/app", "role_type=jwt", "user_claim=sub", "bound_audiences=conclave", "token_policies=app", "token_ttl=40s")
	return []string{"CONCLAVE_AUTH=auth/jwt", "CONCLAVE_ROLE=app", "CONCLAVE_JWT_FILE=" + file(t, []byte(token))}
}

// example is a client with its credentials and a secret of its own.
type example struct {
	name      string
	args, env []string
}

// process prints consecutive version numbers.
type process struct {
	name  string
	input io.Writer
	lines *bufio.Scanner
	next  int
}

func (e example) command(ctx context.Context, verb string) *exec.Cmd {
	c := exec.CommandContext(ctx, e.args[0], slices.Concat(e.args[1:], []string{verb, "secret", e.name})...)
	c.Dir, c.Env, c.Stderr = harness.Root(), e.env, os.Stderr
	return c
}

func (e example) start(t *testing.T, verb string) *process {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	c := e.command(ctx, verb)
	input, err := c.StdinPipe()
	must(t, err)
	output, err := c.StdoutPipe()
	must(t, err)
	must(t, c.Start())
	t.Cleanup(func() { cancel(); _ = c.Wait() })
	return &process{e.name + " " + verb, input, bufio.NewScanner(output), 1}
}

// expect reads up to a version, and fails for a version that is missing or repeated.
func (p *process) expect(t *testing.T, last int) {
	t.Helper()
	for ; p.next <= last; p.next++ {
		if !p.lines.Scan() || p.lines.Text() != strconv.Itoa(p.next) {
			t.Fatalf("%s printed %q, want version %d", p.name, p.lines.Text(), p.next)
		}
	}
}

func (p *process) write(t *testing.T, last int) {
	for n := p.next; n <= last; n++ {
		_, err := fmt.Fprintf(p.input, "{\"n\":%d}\n", n)
		must(t, err)
	}
}

func TestExampleClients(t *testing.T) {
	testsize.FullOnly(t, "it needs Python with grpcio-tools, and installs npm packages")
	if exec.Command("python3", "-c", "import grpc_tools").Run() != nil {
		t.Skip("needs python3 with grpc_tools (conda-forge package grpcio-tools)")
	}
	setup := exec.Command("sh", "-c", "examples/python/generate && npm --prefix examples/node ci --ignore-scripts --no-audit --no-fund")
	setup.Dir = harness.Root()
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	c := harness.Start(t, harness.Options{})
	nodes := append(c.Others(c.Leader()), c.Leader()) // the clients begin with the first
	config := c.Config(nodes...)
	env := []string{"PATH=" + os.Getenv("PATH"), "CONCLAVE_ADDR=" + strings.Join(config.Addresses, ","), "CONCLAVE_CACERT=" + file(t, config.CA)}
	logins := map[string][]string{
		"certificate": {"CONCLAVE_CLIENT_CERT=" + file(t, config.Certificate), "CONCLAVE_CLIENT_KEY=" + file(t, config.Key)},
		"jwt":         workload(t, c),
	}
	var examples []example
	var writers, watchers []*process
	for _, args := range [][]string{{"python3", "examples/python/client.py"}, {"node", "examples/node/client.mjs"}} {
		for login, variables := range logins {
			e := example{args[0] + "-" + login, args, slices.Concat(env, variables)}
			writer := e.start(t, "put")
			writer.write(t, 1)
			writer.expect(t, 1)
			watcher := e.start(t, "watch")
			watcher.expect(t, 1)
			examples, writers, watchers = append(examples, e), append(writers, writer), append(watchers, watcher)
		}
	}

	// Each round kills a node while all clients have writes to make.
	const perRound = 200
	last := 1
	victims := []func() *harness.Node{func() *harness.Node { return nodes[0] }, c.Leader, func() *harness.Node { return nodes[1] }}
	for end := time.Now().Add(time.Minute); time.Now().Before(end) || last < len(victims)*perRound; { // outlasts the first tokens
		victim := victims[last/perRound%len(victims)]()
		for _, w := range writers {
			w.write(t, last+perRound)
		}
		writers[0].expect(t, last+5)
		victim.Kill()
		last += perRound
		for _, p := range slices.Concat(writers, watchers) {
			p.expect(t, last)
		}
		victim.Start()
		c.AwaitReady()
	}
	for _, e := range examples {
		got, err := e.command(t.Context(), "get").Output()
		if want := fmt.Sprintf(`{"n":%d}`, last); err != nil || strings.TrimSpace(string(got)) != want {
			t.Errorf("%s read %q, want %s: %v", e.name, got, want, err)
		}
	}
	harness.Report(t, "the example clients write each version once and see each change once while nodes are killed",
		"%d clients, %d versions each, %d kills", len(examples), last, last/perRound)
}
