//go:build linux

package controller

import (
	"os/exec"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// The controller of the newest release has written a Secret, and restored it after a failure. This
// version continues from there, and replaces no pod.
func TestSyncedSecretOfTheRelease(t *testing.T) {
	t.Parallel()
	program := harness.Program(t, harness.NewestRelease, "testdata/controller.go")
	s := newObserved(t, "released", clienttest.Start(t, 1).Config)
	released := exec.CommandContext(t.Context(), program, s.api.URL, s.config.Addresses[0], string(s.config.CA))
	released.Stderr = t.Output()
	if err := released.Start(); err != nil {
		t.Fatal(err)
	}
	stop := func() {
		_ = released.Process.Kill()
		_ = released.Wait() // it was killed
	}
	t.Cleanup(stop)
	s.setVariable("POOL", "10")
	s.createWithPods()
	s.setVariable("POOL", "abc")
	s.fail(1, crashing)
	s.replacePods(2, "first", "second")
	s.awaitRollout(turn.Stopped, restored)
	stop()

	s.set(resourcePath, object{"status": nil}) // so that the condition is this version's
	s.start()
	s.awaitCondition(resourcePath, "RolledOut=False", "stable values again")
	s.awaitRollout(turn.Stopped, restored)
	s.awaitData(map[string]string{"POOL": "10"})
	s.awaitRolls(2)
	s.setVariable("POOL", "20")
	s.replacePods(3, "second", "third")
	s.awaitRollout(turn.Complete, "version 3")
}
