//go:build accept && linux

package agent

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// No systemd runs here, so the test gives the agent the unit's capabilities, umask and socket.
func TestUnit(t *testing.T) {
	t.Parallel()
	for program, pkg := range map[string]string{"systemd-analyze": "systemd", "setpriv": "util-linux"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s (Debian package %s)", program, pkg)
		}
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	s := newSite(t)
	unit, err := os.ReadFile(harness.Root() + "/deploy/systemd/conclave-agent@.service")
	s.must(err)
	file := s.save("conclave-agent@billing.service", strings.ReplaceAll(string(unit), "/usr/bin/conclave", s.binary))
	if out, err := exec.Command("systemd-analyze", "verify", file).CombinedOutput(); err != nil || strings.Contains(string(out), "conclave-agent") {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}

	s.write("sys/policies/acl/billing", map[string]string{"policy": `path "secret/data/billing" { capabilities = ["read"] }`})
	put := func(key string) {
		s.write("secret/data/billing", map[string]any{"data": map[string]string{"key": key}})
	}
	put("1")
	token := s.cluster.Run("", "enroll", "token", "create", "billing", "--policy", "billing")
	s.cluster.Run(token, "enroll", "--context", s.path("state", "identity.json"))

	program := exec.Command("sh", "-c", `trap 'cat "$0"; exit' USR1; echo started; while :; do sleep 0.1; done`, s.path("files", "key"))
	program.Dir, program.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: programUser, Gid: programUser}}
	output, err := os.Create(s.path("output"))
	s.must(err)
	defer output.Close()
	program.Stdout = output

	socket, err := net.ListenPacket("unixgram", s.path("notify"))
	s.must(err)
	defer socket.Close()
	config := s.save("billing.hcl", fmt.Sprintf(`directory = %q
owner = %d
cluster { context = "state/identity.json" }
fields "." { path = "secret/billing" }
on_change {
  signal   = "USR1"
  pid_file = "billing.pid"
}`, s.path("files"), programUser))
	capabilities := regexp.MustCompile(`(?m)^CapabilityBoundingSet=(.*)`).FindSubmatch(unit)[1]
	bounds := "-all" + strings.NewReplacer("cap_", ",+", " ", "").Replace(strings.ToLower(string(capabilities)))
	x := exec.Command("sh", "-c", `umask 077; exec "$@"`, "sh", "setpriv", "--no-new-privs", "--bounding-set", bounds, s.binary, "agent", "--config", config)
	x.Env = []string{"PATH=" + os.Getenv("PATH"), "NOTIFY_SOCKET=" + s.path("notify")}
	stop := s.start(x)

	message := make([]byte, 64)
	s.must(socket.SetDeadline(time.Now().Add(3 * time.Minute)))
	if n, _, err := socket.ReadFrom(message); err != nil || string(message[:n]) != "READY=1" {
		t.Fatalf("the notification is %q: %v", message[:n], err)
	}
	s.cluster.Run("", "agent", "ready", s.path("files"))
	s.awaitReaders("billing", 1, 1)

	s.start(program)
	s.await(output.Name(), "started\n")
	pidFile := s.save("billing.pid", fmt.Sprintln(program.Process.Pid))
	s.must(os.Chown(pidFile, sidecarUser, sidecarUser))
	put("2")
	testwait.Eventually(t, func() error {
		if out := s.cluster.Run("", "agent", "ready", s.path("files")); !strings.Contains(out, "does not belong to the owner") {
			return fmt.Errorf("the PID file of another user is accepted: %s", out)
		}
		return nil
	})
	s.must(os.Chown(pidFile, programUser, programUser))
	s.await(output.Name(), "started\n2")
	s.awaitReaders("billing", 1, 2)
	s.must(stop(syscall.SIGTERM))
	s.awaitReaders("billing", 0, 0)

	s.start(exec.Command(s.binary, "agent", "--config", config))
	s.awaitReaders("billing", 1, 2)
	r, err := s.operator.KV("secret").Readers(t.Context(), "billing")
	s.must(err)
	s.cluster.Run("", "operator", "cert", "revoke", r.Readers[0].ID, "--yes")
	testwait.Eventually(t, func() error {
		if out, err := s.cluster.Try("", "agent", "ready", s.path("files")); err == nil {
			return fmt.Errorf("the agent is ready with a revoked certificate: %s", out)
		}
		return nil
	})
}

// awaitReaders waits until a secret has so many readers, and all have confirmed a version.
func (s *site) awaitReaders(path string, count int, version uint32) {
	s.Helper()
	testwait.Eventually(s, func() error {
		r, err := s.operator.KV("secret").Readers(s.Context(), path)
		if err == nil && (len(r.Readers) != count || count > 0 && (!r.Readers[0].Confirms || r.Readers[0].Version != version)) {
			err = fmt.Errorf("the readers are %+v", r.Readers)
		}
		return err
	})
}
