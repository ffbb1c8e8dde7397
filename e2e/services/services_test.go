//go:build accept && linux

// Package services tests service tokens and shared sets with real programs.
package services

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

const prod = " --env prod"

func do(u *company.User, line string) string { return u.Run(strings.Fields(line)...) }

// outputOf returns what a command prints, whether or not it succeeds.
func outputOf(u *company.User, line string) string {
	out, err := u.Try(strings.Fields(line)...)
	return fmt.Sprint(out, err)
}

// expect takes patterns. One that begins with "!" must not match.
func expect(t *testing.T, text string, patterns ...string) {
	t.Helper()
	for _, p := range patterns {
		if pattern, absent := strings.CutPrefix(p, "!"); regexp.MustCompile(pattern).MatchString(text) == absent {
			t.Errorf("want %s in:\n%s", p, text)
		}
	}
}

// startTeam returns a company whose lead is the admin of the team web, which has some services.
func startTeam(t testing.TB, services ...string) *company.Company {
	c := company.StartFaster(t, 10)
	do(c.Alice, "team create web --admin lead --yes")
	for _, name := range services {
		do(c.Lead, "app create web/"+name+" --turns")
	}
	return c
}

// container has only the string of a new token of a service.
func container(c *company.Company, service, flags string) (*company.User, string) {
	text := strings.TrimSpace(do(c.Lead, "env token create --service web/"+service+prod+" "+flags))
	return c.NewUser("container").With("HOME=", "XDG_CONFIG_HOME=", "CONCLAVE_SERVICE="+text), text
}

func findPsql(t *testing.T) string {
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/psql"); len(found) > 0 {
		return found[0]
	}
	path, err := exec.LookPath("psql")
	if err != nil {
		t.Skip("needs psql (Debian package postgresql)")
	}
	return path
}
