//go:build accept && linux

package recovery

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// world is a cluster as docs/operate/deploy.md makes it, with an application and its operator's
// terminal.
type world struct {
	*harness.Cluster
	*terminal
	// typed has the process ids of the nodes that were started in the terminal.
	typed map[*harness.Node]int
}

const (
	appPassword = "correct horse battery"
	appSecret   = "secret-of-the-app"
)

func begin(t *testing.T, p procedure) *world {
	t.Helper()
	c := harness.New(t, p.options)
	if p.prepare != nil {
		p.prepare(t, c)
	}
	initialize(t, c, p.beforeJoin)
	network := strings.TrimSuffix(c.Nodes[0].Address, ".1")
	environment := append(c.Environment(), "DIR="+c.Dir, "NET="+network, "NEW="+testnet.Reserve())
	if p.options.Build.Instrumented {
		environment = append(environment, c.Nodes[0].Clock())
	}
	return &world{c, openTerminal(t, filepath.Join(c.Dir, "terminal"), environment), map[*harness.Node]int{}}
}

// initialize makes a cluster of new nodes, and puts its shares where docs/operate/deploy.md has
// them.
func initialize(t *testing.T, c *harness.Cluster, beforeJoin func(*harness.Cluster)) {
	t.Helper()
	c.Init()
	c.Unseal()
	if beforeJoin != nil {
		beforeJoin(c)
	}
	c.Join()
	shares := filepath.Join(c.Dir, "shares")
	if err := os.Mkdir(shares, 0o700); err != nil {
		t.Fatal(err)
	}
	for i, share := range c.Shares {
		write(t, filepath.Join(shares, fmt.Sprintf("share-%d", i+1)), share)
	}
}

func write(t testing.TB, path, line string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(line+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
}

// passwordHash lets a test create a user without hashing on the server. On a starved machine that
// takes longer than the client waits for an attempt.
func passwordHash(t testing.TB) string {
	hash, err := bcrypt.GenerateFromPassword([]byte(appPassword), bcrypt.MinCost+1)
	if err != nil {
		t.Fatal(err)
	}
	return string(hash)
}

// onboard creates the login, the policy and the secret of the application.
func (w *world) onboard() {
	t, operator := w.terminal.t, w.Client()
	defer operator.Close()
	for _, request := range []struct {
		path  string
		input map[string]any
	}{
		{"sys/policies/acl/app", map[string]any{"policy": `path "secret/data/app/*" { capabilities = ["read", "create", "update"] }`}},
		{"sys/auth/userpass", map[string]any{"type": "userpass"}},
		{"auth/userpass/users/app", map[string]any{"password_hash": passwordHash(t), "token_policies": []string{"app"}}},
	} {
		if _, err := operator.Call(t.Context(), "write", request.path, request.input); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := operator.KV("secret").Put(t.Context(), "app/db", client.Object(map[string]string{"password": appSecret})); err != nil {
		t.Fatal(err)
	}
}

// serves fails the test unless all nodes serve, and the application logs in and reads its secret
// from each of them. The application has nothing of the operator but the CA.
func (w *world) serves() {
	t := w.terminal.t
	t.Helper()
	eventually(t, func() error {
		out, err := w.try("conclave operator members")
		if err == nil && strings.Count(out, "serving") != len(w.Nodes) {
			err = fmt.Errorf("not all nodes serve:\n%s", out)
		}
		return err
	})
	write(t, filepath.Join(w.Dir, "app-ca.crt"), string(w.Config().CA))
	var addresses []string
	for _, n := range w.Nodes {
		addresses = append(addresses, w.apiOf(n))
	}
	eventually(t, func() error { // a node that has moved gets its certificate within seconds
		_, err := w.try(fmt.Sprintf(`export HOME=$DIR/app
printf %q | conclave login --addr %s --ca "$DIR/app-ca.crt" --method userpass username=app password=-
for address in %s; do
  [[ $(CONCLAVE_ADDR=$address conclave kv get secret/app/db --field password) == %s ]]
done
printf new | conclave kv put secret/app/after password=-`, appPassword, addresses[0], strings.Join(addresses, " "), appSecret))
		return err
	})
}

var apiSetting = regexp.MustCompile(`api += "(.+)"`)

// apiOf reads the address of a node from its configuration, which a procedure may change.
func (w *world) apiOf(n *harness.Node) string {
	config, err := os.ReadFile(filepath.Join(w.Dir, n.ID+".hcl"))
	if err != nil {
		w.terminal.t.Fatal(err)
	}
	return string(apiSetting.FindSubmatch(config)[1])
}

// awaitListening waits until a node that was just started accepts commands.
func (w *world) awaitListening(n *harness.Node) {
	testwait.Eventually(w.terminal.t, func() error {
		network, address := "unix", filepath.Join(n.Dir, "setup.sock")
		if _, err := os.Stat(filepath.Join(n.Dir, "node.json")); err == nil {
			network, address = "tcp", w.apiOf(n)
		}
		conn, err := net.Dial(network, address)
		if err != nil {
			return fmt.Errorf("%s: %w", n.ID, err)
		}
		return conn.Close()
	})
}

// adoptNodes finds out which nodes the last commands have started, and waits for them.
func (w *world) adoptNodes() {
	for _, job := range w.jobs {
		testwait.Eventually(w.terminal.t, func() error {
			arguments, err := os.ReadFile("/proc/" + job + "/cmdline")
			i := slices.IndexFunc(w.Nodes, func(n *harness.Node) bool { return bytes.Contains(arguments, []byte("/"+n.ID+".hcl")) })
			if i < 0 {
				return errors.Join(err, fmt.Errorf("the process %s is not a node: %q", job, arguments))
			}
			w.awaitListening(w.Nodes[i])
			w.typed[w.Nodes[i]], err = strconv.Atoi(job)
			return err
		})
	}
	w.jobs = nil
}

// restart kills every node that runs, starts these nodes again, and returns how many they are.
func (w *world) restart() int {
	survivors := slices.DeleteFunc(slices.Clone(w.Nodes), func(n *harness.Node) bool { return !n.Running() && w.typed[n] == 0 })
	for _, n := range survivors {
		if n.Kill(); w.typed[n] != 0 {
			kill(w.terminal.t, w.typed[n])
		}
	}
	clear(w.typed)
	for _, n := range survivors {
		n.Start()
	}
	for _, n := range survivors {
		w.awaitListening(n)
	}
	return len(survivors)
}

// kill kills a process of the terminal, and waits until it has released its files. It may stay a
// zombie, because its parent has exited.
func kill(t testing.TB, pid int) {
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err == nil && !(bytes.Contains(status, []byte("State:\tZ")) && bytes.Contains(status, []byte("Threads:\t1\n"))) {
			return fmt.Errorf("the process %d still runs", pid)
		}
		return nil
	})
}
