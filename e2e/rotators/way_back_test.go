//go:build accept && linux

package rotators

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// wantOwnSessions has the login that programs get find and cancel one of its queries.
func (s *busyShop) wantOwnSessions() {
	s.t.Helper()
	a, canceled := s.current(), make(chan error, 1)
	go func() {
		_, err := s.primary.Query(a.user, a.password, "SELECT pg_sleep(600)")
		canceled <- err
	}()
	testwait.Eventually(s.t, func() error {
		rows, err := s.primary.Query(a.user, a.password, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%'")
		if len(rows) == 0 {
			return errors.Join(err, errors.New(a.user+" does not see its query"))
		}
		return nil
	})
	if err := <-canceled; !strings.Contains(fmt.Sprint(err), "due to user request") {
		s.t.Errorf("the query of %s has ended with %v", a.user, err)
	}
}

// Every second rotation left programs on shop_b, whose sessions act as shop, and so may neither see
// nor cancel each other.
func TestAProgramCancelsItsQueriesAfterEachRotation(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.runBusy(s.server)
	s.schedule()
	rotate := func(flags, progress string) {
		former := s.current()
		command := s.Lead.Start(shopArgs("env rotate DATABASE_URL --yes " + flags)...)
		command.Await("the old one is rejected")
		wantText(t, command.Output(), progress+" Returning to the account shop.")
		s.wantLogin(former, false)
		s.wantOwnSessions()
	}
	rotate("", "Version 1 is rejected.")
	s.wantNoFailures(anyError, "go")
	rotate("--compromised", "The leaked password is rejected.")
	wantText(t, s.env("inspect DATABASE_URL"), "version 4 was rejected", "!Returning to")
}

// The way back does not inherit --finish, which would lock out the programs on the second account.
func TestFinishEndsOneHalf(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	worker := s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	worker.Stop() // without a known reader, each half waits for its grace period
	first := s.current()
	wantText(t, s.unfinished("rotate DATABASE_URL --here --yes"), "stays valid", "the way back to shop follows")
	second := s.current()
	wantText(t, s.unfinished("rotate DATABASE_URL --here --finish --yes"), "Version 1 is rejected", "The password of shop_b stays valid", "--finish --here")
	s.wantLogin(first, false)
	s.wantLogin(second, true)
	wantText(t, s.env("rotate DATABASE_URL --here --finish --yes"), "the old one is rejected")
	s.wantLogin(second, false)
	s.wantOwnSessions()
}

// The order must not wait for the way back, and the way back must not lock out the program.
func TestAStoppedWayBackAfterAnOrderKeepsTheSecondAccount(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	broken := filepath.Join(t.TempDir(), "broken")
	s.run(s.server, "--", "sh", "-c", `case $DATABASE_URL in *//shop:*) test -e "$0" && exit 1; esac; exec sleep 3600`, broken)
	s.schedule()
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	leaked := s.current()
	s.Alice.Run("breakglass", "order", "path=secret/web/shop/prod/DATABASE_URL", "--do", "rotate", "--incident", "INC-1", "--reason", "a leak", "--yes")
	s.Bob.Run("approval", "approve", "INC-1", "--kind", "breakglass", "--yes")
	s.await("a stopped way back", func(x shopStatus) bool {
		return x.State.ReturningTo == "shop" && strings.Contains(fmt.Sprint(x.State.WaitingFor), "has stopped")
	})
	s.wantLogin(leaked, false)
	testwait.Eventually(t, func() error {
		if out := outputOf(s.Alice, "breakglass", "targets", "INC-1"); !strings.Contains(out, "its issuer rejects the leaked value") {
			return errors.New(out)
		}
		return nil
	})
	wantText(t, s.env("list"), "!leaked")

	wantText(t, s.unfinished("rotate DATABASE_URL --cancel"), "previous value again")
	status := s.await("the end", func(x shopStatus) bool { return x.State.Outcome == "canceled" })
	if a := s.current(); a.user != "shop_b" || status.State.ReturningTo != "shop" {
		t.Errorf("programs get %s, and the status is %+v", a.user, status)
	}
	s.wantLogin(s.current(), true)
}
