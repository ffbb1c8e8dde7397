//go:build accept && linux

package compat

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// combination says which build each part of a scenario has.
type combination struct {
	cli, leader, followers harness.Build
	// programs has the build of each running program. The first is the only worker of the
	// rotation in place.
	programs []harness.Build
}

// uses reports whether a part has a release.
func (c combination) uses(commit string) bool {
	return slices.Contains(append([]harness.Build{c.cli, c.leader, c.followers}, c.programs...), harness.Build{Commit: commit})
}

// Clients and servers are upgraded in either order. A worker of 0.6.0 never finished a rotation on
// a leader of 0.5.0, so a leaked password kept working.
func TestScenarioAcrossReleases(t *testing.T) {
	t.Parallel()
	today, commits := harness.Build{}, []string{harness.NewestRelease}
	if !testsize.Short() {
		commits = append(commits, harness.Release05)
	}
	pair := func(client, server harness.Build) combination {
		return combination{cli: client, leader: server, followers: server, programs: []harness.Build{client}}
	}
	all := map[string]combination{"client of today, server of today": pair(today, today)}
	for _, commit := range commits {
		old := harness.Build{Commit: commit}
		all["client of "+commit+", server of "+commit] = pair(old, old)
		all["client of "+commit+", server of today"] = pair(old, today)
		all["client of today, server of "+commit] = pair(today, old)
		all["mixed, leader of "+commit] = combination{cli: today, leader: old, followers: today, programs: []harness.Build{today, old}}
		all["mixed, followers of "+commit] = combination{cli: old, leader: today, followers: old, programs: []harness.Build{old, today}}
	}
	for name, c := range all {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.run(t)
		})
	}
}

func (c combination) run(t *testing.T) {
	s := openShop(t, c.startCluster(t), c.cli)
	hasFormat6 := !c.uses(harness.Release05)

	s.programs = []*program{s.start(c.programs[0])}
	s.awaitPrograms("10")
	s.rotate("REPORTS_URL", "--every 30d")
	if c.leader.Commit == harness.Release05 && c.cli.Commit == "" { // it cannot store the limits of a proof
		s.env("inspect REPORTS_URL", "Not verified: other addresses and open sessions")
		s.env("inspect REPORTS_URL -o json", "(not verified: ")
	}
	for _, build := range c.programs[1:] {
		s.programs = append(s.programs, s.start(build))
	}
	s.awaitPrograms("10")

	if hasFormat6 {
		s.awaitEnv("rollout", fmt.Sprintf("%d of %[1]d programs", len(s.programs)))
		s.stopRollout()
		s.awaitPrograms("10")
		s.env("set POOL=20 --wait")
		s.scheduleOverlap()
	} else {
		s.env("set POOL=20")
	}
	s.awaitPrograms("20")
	s.rotate("DATABASE_URL", "")
	s.awaitPrograms("20")
	if alternates := strings.Contains(s.env("get DATABASE_URL"), "//shop_b:"); alternates != hasFormat6 {
		t.Errorf("the rotation has switched to the second account: %t", alternates)
	}

	s.rotate("DATABASE_URL", "--compromised")
	s.awaitPrograms("20")
	if list := s.env("list"); strings.Contains(list, "leaked") {
		t.Errorf("a variable is still leaked:\n%s", list)
	}

	database, reports := s.env("get DATABASE_URL"), s.env("get REPORTS_URL")
	s.Alice.Using(c.cli).Run("breakglass", "order", "path=secret/web/shop/prod", "--do", "rotate", "--incident", "INC-1", "--reason", "a leak", "--yes")
	s.Bob.Using(c.cli).Run("approval", "approve", "--kind", "breakglass", "INC-1", "--yes")
	testwait.Within(t, 3*time.Minute, func() error { return errors.Join(s.checkRejected(database), s.checkRejected(reports)) })
	s.awaitPrograms("20")
	for _, name := range []string{"DATABASE_URL", "REPORTS_URL"} {
		s.awaitEnv("inspect "+name, "was rejected")
	}

	if c.cli.Commit != harness.NewestRelease { // that CLI rejects the command
		s.changeSettingInGrace(c.cli.Commit == "")
	}
}

// changeSettingInGrace repeats env rotate with another period, as the manual of 0.5.0 says to.
func (s *shop) changeSettingInGrace(saysSo bool) {
	s.admin.Input(rand.Text()).Run(shopArgs("env set SESSION_KEY=-")...)
	s.env("get SESSION_KEY")
	s.env("rotate SESSION_KEY --with random --every 90d --yes")
	key := s.env("get SESSION_KEY")
	if out := s.env("rotate SESSION_KEY --every 30d --yes"); saysSo && !strings.Contains(out, "was not rotated again") {
		s.t.Errorf("the output does not say that the key stays:\n%s", out)
	}
	s.env("inspect SESSION_KEY", "every 30d")
	if s.env("get SESSION_KEY") != key {
		s.t.Error("the key was rotated in its grace period")
	}
}

// startCluster returns one whose first node leads.
func (c combination) startCluster(t *testing.T) *company.Company {
	oldest := c.leader
	if c.followers.Commit != "" {
		oldest = c.followers
	}
	co := company.StartBuild(t, oldest)
	if c.leader == c.followers {
		return co
	}
	for i, build := range []harness.Build{c.leader, c.followers, c.followers} {
		if build != oldest {
			n := co.Cluster.Nodes[i]
			n.Use(build)
			n.Stop()
			co.Restart(n)
		}
	}
	lead(t, co.Cluster, co.Cluster.Nodes[0])
	return co
}

// The nodes are upgraded while a rotation waits for a program and a rollout is stopped.
func TestRollingUpgradeDuringARotation(t *testing.T) {
	t.Parallel()
	old, today := newest().build(), harness.Build{}
	s := openShop(t, company.StartBuild(t, old), old)
	running := s.start(old)
	s.programs = []*program{running}
	s.awaitPrograms("10")
	s.scheduleOverlap()
	keeper := s.start(old, "--on-change", "ignore")
	s.awaitEnv("rollout -o json", `"total": 2`)
	former := s.env("get DATABASE_URL")
	s.env("rotate DATABASE_URL --yes", "stays valid")
	s.env("rollout --wait")
	s.awaitPrograms("10")
	s.stopRollout()
	s.awaitEnv("rollout", "previous values again")
	starts := len(running.starts())

	for _, n := range s.Cluster.Nodes {
		n.Use(today)
		n.Stop()
		s.Restart(n)
		lead(t, s.Cluster, n)
		s.awaitEnv("rollout -o json", `"state": "stopped"`)
		s.env("inspect DATABASE_URL", "Waiting for")
		s.awaitPrograms("10")
		if err := s.logIn(former); err != nil {
			t.Errorf("after the upgrade of %s, the password of a running program fails: %v", n.ID, err)
		}
	}
	if len(running.starts()) != starts || len(keeper.starts()) != 1 {
		t.Errorf("the upgrade has restarted a program:\n%s%s", running.Output(), keeper.Output())
	}

	s.admin = s.admin.Using(today)
	s.programs = append(s.programs, s.start(today))
	s.awaitPrograms("10") // a new program does not get the stopped value either
	keeper.Stop()
	s.env("set POOL=20 --wait")
	s.replaces(former, "rotate DATABASE_URL --finish --yes")
	s.awaitPrograms("20")
}
