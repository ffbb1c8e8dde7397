//go:build accept && linux

package rotators

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// printed returns the first group of a pattern in an output.
func printed(t *testing.T, output, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(output)
	if match == nil {
		t.Fatalf("want %s in:\n%s", pattern, output)
	}
	return match[1]
}

// runPrinted runs the command in an output that ends with a flag.
func (s *busyShop) runPrinted(output, flag string, more ...string) string {
	s.t.Helper()
	return s.Lead.Run(append(strings.Fields(printed(s.t, output, `'conclave ([^']* `+flag+`)'`)), more...)...)
}

// administer runs SQL as an administrator who is no superuser, and returns its error.
func (s *busyShop) administer(sql string) string {
	if err := s.primary.ScriptAs("master", "master", sql); err != nil {
		return err.Error()
	}
	return ""
}

func startManagedShop(t *testing.T) *busyShop {
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.primary.Exec("CREATE ROLE master LOGIN CREATEROLE PASSWORD 'master'")
	s.run(s.server, "--", "sleep", "3600")
	return s
}

// The advice was to run the same SQL again, and the reports then named an account that it had not
// created.
func TestFailingSQLLeadsToARotationInPlace(t *testing.T) {
	t.Parallel()
	s := startManagedShop(t)
	s.primary.Exec("ALTER ROLE shop SET log_min_duration_statement = 500")
	leaked := s.current()
	failure := s.administer(s.runPrinted(s.env("schedule DATABASE_URL --yes"), "--sql"))
	wantText(t, s.env("schedule DATABASE_URL --yes"), "Not ready", "--in-place", "!--sql")
	wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --compromised --yes")...), "--in-place", "!--sql")

	s.runPrinted(failure, "--in-place", "--yes")
	wantText(t, s.env("rotate DATABASE_URL --compromised --yes"), "the old one is rejected", "!shop_b")
	s.wantLogin(leaked, false)
	s.wantLogin(s.current(), true)
	wantText(t, s.env("list"), "!shop_b", "!leaked", "!unproven")
}

// The second schedule's SQL reset the passwords that it did not know.
func TestASecondScheduleSharesTheAccountOrTakesItOver(t *testing.T) {
	t.Parallel()
	s := startManagedShop(t)
	s.server.Start(shopArgs("rotation serve", t.TempDir())...)
	s.schedule()
	verifiers := func() string {
		return fmt.Sprint(s.primary.Query(s.primary.User, s.primary.Password, "SELECT a::text FROM pg_authid a ORDER BY 1"))
	}
	envOf := func(service, words string, more ...string) string {
		t.Helper()
		return s.Lead.Run(append(strings.Fields("env "+words+" -e prod --service web/"+service), more...)...)
	}
	// refuse schedules a copy, and returns the error of its SQL.
	refuse := func(service, url, problem string) string {
		t.Helper()
		before := verifiers()
		s.Lead.Run("app", "create", "web/"+service, "--env", "prod")
		envOf(service, "set", "DATABASE_URL="+url)
		wantText(t, envOf(service, "schedule DATABASE_URL --on web/shop --yes"), "Not ready", problem, "!--sql")
		failure := s.administer(envOf(service, "schedule DATABASE_URL --sql"))
		if verifiers() != before {
			t.Errorf("the SQL of %s has changed a role: %s", service, failure)
		}
		return failure
	}
	first := strings.TrimSpace(s.env("get DATABASE_URL"))
	s.Lead.Begin(shopArgs("env rotate DATABASE_URL --yes")...)

	failure := refuse("jobs", first, "if another schedule has replaced it")
	s.runPrinted(failure, "--stop")
	if failure := s.administer(envOf("jobs", "schedule DATABASE_URL --sql")); failure != "" { // it must not lock shop_b
		t.Fatal(failure)
	}
	id, value := printed(t, failure, `(\$\{[^}]*#id\})`), printed(t, failure, `(\$\{[^}]*#value\})`)
	envOf("jobs", "set --yes --ref", "DATABASE_URL=postgresql://"+id+":"+value+"@"+s.primary.Address()+"/postgres")
	wantText(t, s.env("rotate DATABASE_URL --yes"), "the old one is rejected")
	shared := strings.TrimSpace(s.env("get DATABASE_URL"))
	if got := strings.TrimSpace(envOf("jobs", "get DATABASE_URL")); got != shared {
		t.Error("the second service does not follow the rotation")
	}

	former := s.current()
	s.env("schedule DATABASE_URL --stop")
	failure = refuse("heir", shared, "belongs to another schedule")
	wantText(t, s.administer(printed(t, failure, `run (DROP .*)`))+s.administer(envOf("heir", "schedule DATABASE_URL --sql")), "!ERROR")
	wantText(t, envOf("heir", "schedule DATABASE_URL --yes"), "Ready")
	rotated, _ := s.Lead.Begin(strings.Fields("env rotate DATABASE_URL --compromised --yes -e prod --service web/heir")...)
	wantText(t, rotated, "Last proof", "version 1 was rejected")
	s.wantLogin(former, false)
}
