//go:build accept && linux

package agent

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Clients and nodes are upgraded in either order. Release 0.4.0 has neither streams nor instances.
func TestRunAcrossReleases(t *testing.T) {
	t.Parallel()
	commits := []string{harness.NewestRelease}
	if !testsize.Short() {
		commits = append(commits, harness.Release05, harness.Release04)
	}
	type combination struct{ node, client harness.Build }
	combinations := map[string]combination{}
	for _, commit := range commits {
		release := harness.Build{Commit: commit}
		combinations["node of "+commit] = combination{node: release}
		combinations["client of "+commit] = combination{client: release}
	}
	for name, builds := range combinations {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			type object = map[string]any
			const target = "web/shared/prod/db"
			s := newSiteOf(t, builds.node)
			s.write("sys/services/web/orders", nil)
			s.write("sys/services/web/shared", nil)
			s.write("secret/data/"+target, object{"data": object{"key": "one"}})
			s.write("sys/variables/web/orders/prod", object{"grant": true, "set": []object{{"name": "DB", "reference": true, "value": "${secret/" + target + "#key}"}}})
			x := exec.Command(harness.Binary(t, builds.client), "run", "--app", "web/orders", "--env", "prod", "--jitter", "0s", "--",
				"sh", "-c", `printf %s "$DB" >"$0"; exec sleep 3600`, s.path("has"))
			x.Env = append(s.cluster.Environment(), "PATH="+os.Getenv("PATH"))
			stop := s.start(x)
			s.await(s.path("has"), "one")
			s.awaitReaders(target, 1, 1)
			s.write("secret/data/"+target, object{"data": object{"key": "two"}})
			s.await(s.path("has"), "two")
			s.awaitReaders(target, 1, 2)
			_ = stop(syscall.SIGTERM) // the exit code is that of the signal
			s.awaitReaders(target, 0, 2)
		})
	}
}
