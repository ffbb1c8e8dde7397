//go:build accept && linux

package agent

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Kubernetes restarts a sidecar without its program. The new agent confirmed the files that it
// found, and the rotation deleted the version that the program still used.
func TestKilledSidecarConfirmsNothingNew(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	put := func(path string) {
		_, err := s.cluster.Try("first", "kv", "put", path, "password=-", "--class", "password")
		s.must(err)
	}
	put("secret/db")
	put("secret/marker")
	s.run("rotation policy db path=secret/db max_age=90d rotator=generate")
	config := s.save("agent.hcl", fmt.Sprintf(`directory = %q
shared_directory = true
%s
fields "db" { path = "secret/db" }
fields "marker" { path = "secret/marker" }
`, s.path("files"), s.connection))
	start := func() func(syscall.Signal) error { return s.start(exec.Command(s.binary, "agent", "--config", config)) }
	stop := start()
	s.awaitReaders("db", 1, 1)
	s.run("rotation now secret/db")
	testwait.Eventually(t, func() error {
		if text, err := os.ReadFile(s.path("files/db/password")); err != nil || string(text) == "first" {
			return fmt.Errorf("the file is not rotated: %v", err)
		}
		return nil
	})

	_ = stop(syscall.SIGKILL)
	start()
	// A version with the same value is confirmed. The second one shows that the agent has completed
	// its first round of confirmations.
	for version := uint32(2); version <= 3; version++ {
		put("secret/marker")
		s.awaitReaders("marker", 1, version)
	}
	s.awaitReaders("db", 1, 1)
	s.run("kv get secret/db --stage previous")
}
