//go:build accept && linux

package manual

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/testwait"
)

// newDevShell returns a shell for `conclave dev`, which chooses its ports before it binds them. As
// root, the calling goroutine and its commands get a network namespace in which no other test can
// take a port in between. The test must therefore run no commands in subtests.
func newDevShell(t *testing.T) *shell {
	t.Helper()
	s := newShell(t)
	runtime.LockOSThread()
	machine, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		t.Fatal(err)
	}
	unshared := unix.Unshare(unix.CLONE_NEWNET)
	// A thread that stays locked exits with the test, and Pdeathsig then kills the processes that
	// other tests have started from it.
	t.Cleanup(func() {
		defer machine.Close()
		if unshared == nil {
			if err := unix.Setns(int(machine.Fd()), unix.CLONE_NEWNET); err != nil {
				t.Fatal(err)
			}
		}
		runtime.UnlockOSThread()
	})
	if unshared != nil {
		t.Logf("using the network of the machine: %v", unshared)
		return s
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	loopback, err := unix.NewIfreq("lo")
	if err != nil {
		t.Fatal(err)
	}
	loopback.SetUint16(unix.IFF_UP)
	if err := errors.Join(unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, loopback), unix.Close(socket)); err != nil {
		t.Fatal(err)
	}
	return s
}

// starting keeps dev clusters on the network of the machine from choosing the same ports.
var starting sync.Mutex

// dev starts a dev cluster and waits until it tells how to use it.
func (s *shell) dev(command string) *job {
	s.t.Helper()
	starting.Lock()
	defer starting.Unlock()
	j := s.start(command)
	j.await("dev --env")
	return j
}

// attach returns a shell with the variables that `conclave dev --env` prints.
func (s *shell) attach(flags string) *shell {
	s.t.Helper()
	variables := s.run(`exports=$(conclave dev --env ` + flags + `); eval "$exports"; env | grep -E '^(CONCLAVE|VAULT)_'`)
	return s.with(strings.Split(strings.TrimSpace(variables), "\n")...)
}

// addresses returns the API addresses of the three nodes.
func (s *shell) addresses() (all []string) {
	s.t.Helper()
	var members []struct {
		Address string `json:"api_address"`
	}
	testwait.Eventually(s.t, func() error {
		out := s.run("conclave operator members -o json")
		if err := json.Unmarshal([]byte(out), &members); err != nil {
			s.t.Fatal(err)
		}
		if len(members) != 3 || strings.Count(out, `"state": "serving"`) != 3 {
			return fmt.Errorf("want three serving nodes: %s", out)
		}
		return nil
	})
	for _, m := range members {
		all = append(all, m.Address)
	}
	return all
}

func TestDevServesAtEachNode(t *testing.T) {
	t.Parallel()
	s := newDevShell(t)
	s.dev("conclave dev")
	s = s.attach("")
	for i, address := range s.addresses() {
		name := fmt.Sprint("node", i+1)
		at := s.with("CONCLAVE_ADDR="+address, "NAME="+name)
		at.run("conclave kv put secret/$NAME/db user=app password=- <<<one")
		at.prints("conclave kv get secret/$NAME/db --field password", "one")

		watch := at.start("conclave kv watch secret/$NAME/db --existing --values -o json")
		watch.await(`"one"`)
		at.run("conclave kv patch secret/$NAME/db password=- <<<two")
		watch.await(`"two"`)
		watch.stop()
		at.prints("conclave kv get secret/$NAME/db --field user", "app")
		at.prints("conclave kv get secret/$NAME/db --field password", "two")

		at.run("conclave kv list secret/$NAME | grep -w ^db")
		at.mentions("conclave kv search secret $NAME", name+"/db")
		at.run("conclave kv delete secret/$NAME/db")
		at.fails("conclave kv get secret/$NAME/db")
		at.run("conclave kv undelete secret/$NAME/db")
		at.prints("conclave kv get secret/$NAME/db --field password", "two")
	}

	// The importer is a client of Vault's API that reads VAULT_ADDR and VAULT_CACERT.
	s.mentions("printenv VAULT_ADDR", "https://127.0.0.1:")
	s.mentions(`cat "$VAULT_CACERT"`, "BEGIN CERTIFICATE")
	s.mentions("VAULT_TOKEN=$(conclave token create --field token) conclave import vault --dry-run", "secret")
}

func TestSecondDevClusterRestartsOnOtherPorts(t *testing.T) {
	t.Parallel()
	s := newDevShell(t)
	s.dev("conclave dev")
	first := s.attach("")

	const command, flags = "conclave dev --data-dir second", "--context conclave-dev-2"
	cluster := s.dev(command)
	cluster.await(flags)
	second := s.attach(flags)
	second.run("conclave kv put secret/second key=value")
	first.fails("conclave kv get secret/second")
	former := second.addresses()
	if code := cluster.stop(); code != 0 {
		t.Fatalf("after Ctrl-C, dev exited with code %d:\n%s", code, cluster.output())
	}

	for _, address := range former {
		if l, err := net.Listen("tcp", address); err == nil { // otherwise it is taken already
			defer l.Close()
		}
	}
	s.dev(command).await(flags)
	s.attach(flags).prints("conclave kv get secret/second --field key", "value")
	first.fails("conclave kv get secret/second")
}
