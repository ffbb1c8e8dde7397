package database

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

func (s *site) differences() string {
	s.Helper()
	compare, err := s.m.Engine.External.Compare(&engine.Call{Tx: s.m.State.Begin()}, nil)
	if err != nil {
		s.Fatal(err)
	}
	lines, err := compare(s.Context())
	if err != nil {
		s.Fatal(err)
	}
	return strings.Join(lines, "\n")
}

// Checks used only the connection's account, and sent its rejected password every time.
func TestChecksLogInOnceWithARejectedPassword(t *testing.T) {
	t.Parallel()
	s := postgreSQLSite(t, dbtest.PostgreSQL(t))
	for _, name := range []string{"good", "stale", "remote", "barred"} {
		s.exec("CREATE ROLE "+name+" LOGIN", "GRANT "+name+" TO $ADMIN WITH ADMIN OPTION")
		s.rotates("static-roles/"+name, staticFields(name), "")
	}
	s.server.Stop()
	if err := os.WriteFile(filepath.Join(s.server.Dir, "data/pg_hba.conf"), []byte("host all remote all reject\nhost all all all scram-sha-256\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.server.Start()
	s.exec("ALTER ROLE stale PASSWORD '"+firstPassword+"'", "ALTER ROLE barred NOLOGIN")
	failedOnce := func(user string) {
		t.Helper()
		if n := strings.Count(s.server.Log(), `password authentication failed for user "`+user+`"`); n != 1 {
			t.Errorf("%s has %d failed logins, want 1", user, n)
		}
	}
	for range 3 {
		if h := s.health(); h.Healthy || !slices.Equal(h.RejectedRoles, []string{"barred", "stale"}) || !slices.Equal(h.UntestedRoles, []string{"remote"}) {
			t.Fatalf("the health is %v", h)
		}
		s.contains(s.differences(), "conclave database rotate stale --mount MOUNT")
	}
	failedOnce("stale")

	s.exec("ALTER ROLE barred LOGIN")
	s.put("reset/db", object{})
	s.rotates("rotate-role/stale", object{}, "")
	if h := s.health(); !h.Healthy {
		t.Errorf("after the repairs, the health is %v", h)
	}

	s.exec("ALTER ROLE $ADMIN PASSWORD NULL")
	for range 3 {
		s.contains(s.warnings(engine.Read, "health/db", none), "reset/db")
		s.contains(s.differences(), "static role good was not tested")
	}
	failedOnce(s.admin)
}

// MySQL has the same error for a wrong password and a wrong host.
func TestAccountOfOtherHostsIsUntested(t *testing.T) {
	t.Parallel()
	m, f := mounted(t)
	f.remote = static.Username
	call(t, m, engine.Write, "static-roles/app", static)
	if h := enginetest.Call[*conclavev1.DatabaseHealth](t, m, engine.Read, "health/db", none); !h.Healthy || !slices.Equal(h.UntestedRoles, []string{"app"}) {
		t.Errorf("the health is %v", h)
	}
}
