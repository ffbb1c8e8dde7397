//go:build accept && linux

package compat

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// patience outlasts the turns of all programs, and a rotation's check of its readers.
const patience = 3 * time.Minute

// shop is the service web/shop in prod, with turns and two PostgreSQL accounts.
type shop struct {
	*company.Company
	mixed
	t  *testing.T
	pg *dbtest.Server
	// admin is the team's, and server has the service's identity.
	admin, server *company.User
	// programs are those that take turns.
	programs []*program
}

// openShop adds the service to a company, with the commands of the release.
func openShop(t *testing.T, c *company.Company) *shop {
	s := &shop{Company: c, mixed: mixed{t, c.Cluster}, t: t, pg: dbtest.PostgreSQL(t), admin: c.Lead.Using(released), server: c.NewUser("shop").Using(released)}
	c.Alice.Using(released).Run("team", "create", "web", "--admin", "lead")
	token := filepath.Join(s.server.Home, "token")
	s.admin.Run("app", "create", "web/shop", "--env", "prod", "--identity", "cert", "--out", token)
	s.server.Run("enroll", "--token-file", token)
	for name, user := range map[string]string{"DATABASE_URL": "shop", "REPORTS_URL": "reports"} {
		s.admin.Input(s.pg.URL(user, s.addAccount(user), "postgres")).Run(shopArgs("env set " + name + "=-")...)
	}
	s.env("set POOL=10")
	return s
}

func (s *shop) addAccount(user string) (password string) {
	password = rand.Text()
	s.pg.Exec("CREATE ROLE " + user + " LOGIN PASSWORD '" + password + "'")
	return password
}

func shopArgs(words string, more ...string) []string {
	return append(strings.Fields(words+" --service web/shop --env prod"), more...)
}

// env runs an env command that must succeed, and whose output must contain some texts.
func (s *shop) env(words string, texts ...string) string {
	s.t.Helper()
	out := s.admin.Run(shopArgs("env " + words)...)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.t.Errorf("env %s: want %q in:\n%s", words, text, out)
		}
	}
	return strings.TrimSpace(out)
}

// awaitEnv repeats an env command until its output or error contains a text.
func (s *shop) awaitEnv(words, text string) {
	s.t.Helper()
	testwait.Within(s.t, patience, func() error {
		if out, err := s.admin.Try(shopArgs("env " + words)...); !strings.Contains(fmt.Sprint(out, err), text) {
			return fmt.Errorf("env %s: want %q in:\n%s%v", words, text, out, err)
		}
		return nil
	})
}

// awaitPrograms waits until all programs run with a value of POOL and the current passwords, which
// the database must accept.
func (s *shop) awaitPrograms(pool string) {
	s.t.Helper()
	testwait.Within(s.t, patience, func() error {
		database, reports := s.env("get DATABASE_URL"), s.env("get REPORTS_URL")
		for i, p := range s.programs {
			if !p.hasStartedWith(pool + " " + database + " " + reports) {
				return fmt.Errorf("program %d has other values:\n%s", i, p.Output())
			}
		}
		return errors.Join(s.logIn(database), s.logIn(reports))
	})
}

// logIn asks the database, and not Conclave.
func (s *shop) logIn(address string) error {
	u, err := url.Parse(address)
	if err != nil {
		return errors.New("the variable is no URL")
	}
	password, _ := u.User.Password()
	_, err = s.pg.Query(u.User.Username(), password, "SELECT 1")
	return err
}

func (s *shop) checkRejected(address string) error {
	if err := s.logIn(address); !strings.Contains(fmt.Sprint(err), "password authentication failed") {
		return fmt.Errorf("the login with a former password returns %v", err)
	}
	return nil
}

// storeBadValue returns when the rollout has stopped, and the programs have their previous values.
func (s *shop) storeBadValue() {
	s.t.Helper()
	if out, err := s.admin.Try(shopArgs("env set POOL=abc --wait")...); !strings.Contains(fmt.Sprint(out, err), "The rollout stopped") || err == nil {
		s.t.Fatalf("want a stopped rollout: %v\n%s", err, out)
	}
	s.awaitEnv("rollout", "previous values again")
	s.awaitPrograms("10")
}

// scheduleOverlap saves the schedule of DATABASE_URL, and prepares the database.
func (s *shop) scheduleOverlap() {
	s.t.Helper()
	s.env("schedule DATABASE_URL --every 30d --yes", "--sql")
	if err := s.pg.Script(s.env("schedule DATABASE_URL --sql")); err != nil {
		s.t.Fatal(err)
	}
}
