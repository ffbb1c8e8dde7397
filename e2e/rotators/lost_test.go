//go:build accept && linux

package rotators

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/rotator"
)

// laggingPair is a shop whose follower cluster has missed a rotation of the database password.
type laggingPair struct {
	*busyShop
	west *harness.Cluster
	// lost is the password that only the primary has.
	lost account
}

func startLaggingPair(t *testing.T, useDatabase func(*busyShop)) laggingPair {
	s := laggingPair{busyShop: startShop(t, 10), west: harness.Start(t, harness.Options{Nodes: 1})}
	useDatabase(s.busyShop)
	token := s.Cluster.PairingToken()
	first := s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	first.Stop()
	s.west.Run(token, "operator", "dr", "follow")
	s.awaitOutput("has all writes", s.followerStatus)
	s.west.Nodes[0].Kill()
	s.Lead.Begin(shopArgs("env rotate DATABASE_URL --here --compromised --yes")...)
	s.lost = s.current()
	return s
}

func onPostgreSQL(s *busyShop) { s.use("postgresql", "postgres", s.startPostgreSQL()) }

func (s laggingPair) followerStatus() string { return s.west.Run("", "operator", "dr", "status") }

func (s laggingPair) awaitOutput(text string, output func() string) {
	s.t.Helper()
	testwait.Eventually(s.t, func() error {
		if out := output(); !strings.Contains(out, text) {
			return fmt.Errorf("want %q in:\n%s", text, out)
		}
		return nil
	})
}

func (s laggingPair) forcePromotion() {
	for _, n := range s.Cluster.Nodes {
		n.Kill()
	}
	s.west.Nodes[0].Start()
	s.west.Unseal()
	s.awaitOutput("follower", s.followerStatus)
	s.west.Run("", "operator", "dr", "promote", "start", "--force")
	s.west.Run(strings.Join(s.west.Shares[:3], "\n"), "operator", "share", "submit", "promote")
	s.west.Run("", "operator", "confirm", "--yes")
}

// runNamed starts a busy program that prints its username.
func (s laggingPair) runNamed(as *company.User) *company.Process {
	self, _ := os.Executable()
	return s.run(as, "--", "sh", "-c", `echo "started as ${DATABASE_URL%:*:*}"; exec "$0" busy "$1"`, self, s.log)
}

func (s laggingPair) awaitReturnedPassword() {
	s.t.Helper()
	s.await("the returned password", func(x shopStatus) bool { return x.Version == 2 })
	if s.current() != s.lost {
		s.t.Fatal("the new version is not the lost password")
	}
	s.wantLogin(s.lost, true)
}

// Running programs, and then new ones, got the revoked password that the promoted cluster had.
func TestAProgramReturnsThePasswordOfALostRotation(t *testing.T) {
	t.Parallel()
	for name, useDatabase := range map[string]func(*busyShop){"PostgreSQL": onPostgreSQL, "MariaDB": func(s *busyShop) { s.useMariaDB(0) }} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startLaggingPair(t, useDatabase)
			program := s.runNamed(s.server)
			s.forcePromotion()
			s.awaitReturnedPassword()
			later := s.runNamed(s.server)
			wantText(t, program.Output(), "has lost a rotation")

			checked := s.await("a check", func(x shopStatus) bool { return x.Check != nil })
			wantText(t, checked.State.Failure, "!rejects the current value")
			if err := s.primary.Script(s.env("schedule DATABASE_URL --sql")); err != nil { // for the idle password
				t.Fatal(err)
			}
			s.awaitOutput("Ready", func() string { return s.env("schedule DATABASE_URL --yes") })
			if n := strings.Count(program.Output(), "started as"); n != 1 {
				t.Errorf("the program was started %d times with one password", n)
			}
			s.Lead.Begin(shopArgs("env rotate DATABASE_URL --yes")...)
			for _, p := range []*company.Process{program, later} {
				s.awaitOutput("starts: 2", func() string { return fmt.Sprint("starts: ", strings.Count(p.Output(), "started as")) })
			}
			s.Lead.Begin(shopArgs("env rotate DATABASE_URL --finish --yes")...) // after a promotion, readers can be unknown
			s.awaitProof(2)
			s.wantLogin(s.lost, false)
			s.wantNoFailures(anyError, "go")
		})
	}
}

// The sync controller gets its values from FollowWith.
func TestAFollowerOfValuesReturnsThePasswordOfALostRotation(t *testing.T) {
	t.Parallel()
	s := startLaggingPair(t, onPostgreSQL)
	config, err := client.ReadContext(filepath.Join(s.server.Home, ".config", "conclave", "default.json"))
	if err != nil {
		t.Fatal(err)
	}
	cluster, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	ctx, stop := context.WithCancel(t.Context())
	values, done := make(chan agent.Value, 100), make(chan struct{})
	defer func() { stop(); <-done }()
	go func() {
		defer close(done)
		worker := func(app string) agent.Worker { return rotator.Worker{Cluster: cluster, App: app, Log: t.Logf} }
		agent.FollowWith(ctx, cluster, "secret/web/shop/prod/config", agent.FollowOptions{Worker: worker}, values)
	}()
	first := <-values
	s.forcePromotion()
	s.awaitReturnedPassword()
	for len(values) > 0 {
		if v := <-values; v.Err == nil && v.Fields["DATABASE_URL"] != first.Fields["DATABASE_URL"] {
			t.Error("another password was delivered")
		}
	}
}

func TestAProgramTakesTheEarlierPasswordIfTheDatabaseHasItAgain(t *testing.T) {
	t.Parallel()
	s := startLaggingPair(t, onPostgreSQL)
	s.Lead.Begin(shopArgs("env rotate DATABASE_URL --cancel")...) // the way back, so that the program has the second account
	program := s.runNamed(s.server)
	s.primary.Exec("ALTER ROLE shop PASSWORD '" + s.first + "'")
	s.forcePromotion()
	s.awaitOutput("started as postgresql://shop\n", program.Output)
	if s.current().password != s.first {
		t.Error("a password that works was replaced")
	}
	s.wantNoFailures(anyError, "go")
}
