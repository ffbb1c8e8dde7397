//go:build accept && linux

package rollouts

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// checked passes the check unless POOL is "sick".
const checked = `[ "$POOL" != sick ]`

// A correction waited behind the five minutes that a failing check has, and a program that started
// meanwhile got the untested value.
func TestACorrectionInterruptsAFailingTurn(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 8, "--turns")
	start := func() *process { return s.run("--check", checked, "--", "sh", "-c", worker) }
	programs := []*process{start(), start()}
	s.awaitPrograms(2)
	s.env("set", "POOL=sick")
	testwait.Eventually(t, func() error {
		if !strings.Contains(programs[0].starts()+programs[1].starts(), "sick") {
			return errors.New("no turn has begun")
		}
		return nil
	})
	programs = append(programs, start())
	awaitText(t, programs[2].log, "started with")
	s.expect(0, `3 of 3 programs run with version 3 \(check passed\)`, envArgs("set", "POOL=30", "--wait")...)
	got := []string{programs[0].starts(), programs[1].starts(), programs[2].starts()}
	if slices.Sort(got); !slices.Equal(got, []string{"10 30", "10 30", "10 sick 30"}) {
		t.Errorf("the programs started with %q", got)
	}
}

// A program that was restarted during its failing turn came back with the value, and passed it on.
func TestARestartDuringATurnStopsTheRollout(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 8, "--turns")
	start := func() *process { return s.run("--check", checked, "--", "sh", "-c", worker) }
	first := start()
	s.awaitPrograms(1)
	s.env("set", "POOL=sick")
	awaitText(t, first.log, "started with sick")
	first.stop()
	awaitText(t, start().log, "started with 10")
	s.awaitRollout(`was stopped during its turn(?s:.*)The rollout stopped`)
}

func TestACheckThatAlreadyFailsExcusesNoCrash(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 8, "--turns")
	p := s.run("--check", "false", "--", "sh", "-c", worker)
	s.awaitPrograms(1)
	s.expect(2, "failed its check before and after the change, and keeps the new values", envArgs("set", "POOL=20", "--wait")...)
	s.expect(2, "exited with code 1(?s:.*)The rollout stopped", envArgs("set", "POOL=abc", "--wait")...)
	if got := p.starts(); got != "10 20 abc 20" {
		t.Errorf("the program started with %s", got)
	}
	s.expect(2, "The rollout stopped", envArgs("rollout", "--retry", "--wait")...)
	s.env("rollout", "--now", "--yes")
	<-p.done
	if got := p.starts(); got != "10 20 abc 20 abc 20 abc" {
		t.Errorf("after --retry and --now, the program has started with %s", got)
	}
	s.awaitRollout("exited with code 1, and is not running")
}

// The restored program needs a target that its newest variables no longer refer to.
func TestARemovedReferenceIsRestored(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1, 8, "--turns")
	s.Run("", "kv", "put", "secret/web/shared/prod/pool", "size=15", "--class", "variables", "--owner", "web", "--env", "prod")
	s.env("set", "--yes", "--ref", "POOL=${secret/web/shared/prod/pool#size}")
	p := s.run("--", "sh", "-c", worker)
	s.awaitPrograms(1)
	s.expect(2, "runs with its previous values again", envArgs("set", "POOL=abc", "--wait")...)
	if got := p.starts(); got != "15 abc 15" {
		t.Errorf("the program started with %s", got)
	}
	late := s.run("--", "sh", "-c", worker) // the grant is gone, and must not be prolonged
	awaitText(t, late.log, "cannot use the stable version 2")
}
