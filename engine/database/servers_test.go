package database

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

// site is a mount with the connection "db" to a real server. Its administrator is no superuser.
type site struct {
	*testing.T
	m      *enginetest.Mount
	server *dbtest.Server
	admin  string
	config object
	// probe is a statement that the accounts of the test may run.
	probe string
}

const firstPassword = "first-Password-1"

var admins atomic.Int32

func newSite(t *testing.T, server *dbtest.Server, probe string, config object) *site {
	s := &site{T: t, m: enginetest.New(Engine()), server: server, admin: fmt.Sprint("conclave", admins.Add(1)), probe: probe}
	s.config = with(config, object{"username": s.admin, "password": firstPassword, "allowed_roles": "*"})
	t.Cleanup(s.m.Engine.External.Disconnect)
	return s
}

// exec runs statements as the superuser. $ADMIN stands for the administrator.
func (s *site) exec(statements ...string) {
	s.Helper()
	for _, statement := range statements {
		s.server.Exec(strings.ReplaceAll(statement, "$ADMIN", s.admin))
	}
}

// value is the first one that a query of the superuser returns, or "".
func (s *site) value(format string, args ...any) string {
	s.Helper()
	rows, err := s.server.Query(s.server.User, s.server.Password, fmt.Sprintf(format, args...))
	if err != nil {
		s.Fatal(err)
	}
	if len(rows) == 0 {
		return ""
	}
	return rows[0][0]
}

func (s *site) put(path string, fields object) { s.Helper(); put(s.T, s.m, path, fields) }

func (s *site) try(path string, fields object) error {
	s.Helper()
	_, err := s.m.Call(engine.Write, path, decode(s.T, s.m, path, fields))
	return err
}

// connect writes the connection, and returns the warnings of that.
func (s *site) connect() string {
	s.Helper()
	s.put("config/db", s.config)
	return s.warnings(engine.Write, "config/db", decode(s.T, s.m, "config/db", s.config))
}

// warnings returns those of a request, and commits nothing.
func (s *site) warnings(verb engine.Verb, path string, input proto.Message) string {
	s.Helper()
	c := &engine.Call{Now: s.m.Now(), Tx: s.m.State.Begin()}
	for _, route := range s.m.Engine.Routes {
		if rest, ok := route.Match(path); ok && route.Verb == verb {
			c.Path = rest
			if _, err := route.Handle(s.Context(), c, input); err != nil {
				s.Fatal(err)
			}
		}
	}
	return strings.Join(c.Warnings, "\n")
}

func (s *site) contains(got, want string) {
	s.Helper()
	if !strings.Contains(got, want) || want == "" && got != "" {
		s.Errorf("got %q, want %q", got, want)
	}
}

// begin commits a write, and returns its change without making it.
func (s *site) begin(path string, fields object) *engine.Intent {
	s.Helper()
	r := s.m.Try(engine.Write, path, decode(s.T, s.m, path, fields))
	if r.Err != nil || !s.m.State.Commit(r.Tx) {
		s.Fatal(r.Err)
	}
	return r.Intent
}

// rotates expects a write to rotate a password, with a warning if one is given.
func (s *site) rotates(path string, fields object, warning string) {
	s.Helper()
	warnings, err := s.m.EndWithWarnings(&engine.Lease{End: *s.begin(path, fields)})
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	s.contains(strings.Join(warnings, "\n"), warning)
}

// staticFields are the fields of a static role of the connection "db".
func staticFields(username string) object {
	return object{"db_name": "db", "username": username, "rotation_period": "24h"}
}

func (s *site) health() *conclavev1.DatabaseHealth {
	s.Helper()
	return enginetest.Call[*conclavev1.DatabaseHealth](s, s.m, engine.Read, "health/db", none)
}

// lacks expects a problem to be a warning of the write and a failure of the health check.
func (s *site) lacks(what ...string) {
	s.Helper()
	warnings, h := s.connect(), s.health()
	for _, want := range what {
		if !strings.Contains(warnings, want) || h.Healthy || !strings.Contains(h.Error, want) {
			s.Errorf("the warnings are %q and the health is %v, want %q", warnings, h, want)
		}
	}
}

func (s *site) healthy() {
	s.Helper()
	if warnings, h := s.connect(), s.health(); warnings != "" || !h.Healthy {
		s.Errorf("the warnings are %q and the health is %v", warnings, h)
	}
}

// user is an account with an open session.
type user struct {
	*conclavev1.DatabaseCredentials
	lease   *engine.Lease
	session *dbtest.Session
}

// role writes the role "app".
func (s *site) role(creation string, more object) {
	s.Helper()
	s.put("roles/app", with(object{"db_name": "db", "default_ttl": "1h", "creation_statements": strings.ReplaceAll(creation, "$ADMIN", s.admin)}, more))
}

func (s *site) user() *user { s.Helper(); return s.userOf("app") }

func (s *site) userOf(role string) *user {
	s.Helper()
	out, lease, err := s.m.Lease(engine.Read, "creds/"+role, none)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	u := &user{DatabaseCredentials: out.(*conclavev1.DatabaseCredentials), lease: lease}
	u.session = s.login(s.server, u)
	return u
}

func (s *site) login(at *dbtest.Server, u *user) *dbtest.Session {
	s.Helper()
	session, err := at.Login(u.Username, u.Password)
	if err == nil {
		_, err = session.Query(s.probe)
	}
	if err != nil {
		s.Fatalf("the new account does not work: %v", err)
	}
	return session
}

func (s *site) run(u *user, statements ...string) {
	s.Helper()
	for _, statement := range statements {
		if _, err := u.session.Query(statement); err != nil {
			s.Fatalf("%s: %v", statement, err)
		}
	}
}

// lockedOut is how each test of a revocation ends.
func (s *site) lockedOut(u *user) { s.Helper(); s.lockedOutOf(s.server, u, u.session) }

func (s *site) lockedOutOf(at *dbtest.Server, u *user, open *dbtest.Session) {
	s.Helper()
	if _, err := at.Login(u.Username, u.Password); err == nil {
		s.Error("the revoked account logs in")
	}
	if _, err := open.Query(s.probe); err == nil {
		s.Error("the session of the revoked account still works")
	}
}

// revoke expects a revocation to be done, with a warning if one is given.
func (s *site) revoke(u *user, warning string) {
	s.Helper()
	warnings, err := s.m.EndWithWarnings(u.lease)
	if got := strings.Join(warnings, "\n"); err != nil || !strings.Contains(got, warning) || warning == "" && got != "" {
		s.Errorf("the revocation returns %v and the warnings %q, want %q", fault.Detail(err), got, warning)
	}
	s.lockedOut(u)
}

func (s *site) rejected(err error, want string) {
	s.Helper()
	if !engine.IsRejected(err) || !strings.Contains(err.Error(), want) {
		s.Errorf("%v (rejected: %v), want a rejection with %q", err, engine.IsRejected(err), want)
	}
}

// rotated expects the password of the static role "app" to have replaced the first one.
func (s *site) rotated(username string) {
	s.Helper()
	now := enginetest.Call[*conclavev1.DatabaseStaticCredentials](s, s.m, engine.Read, "static-creds/app", none)
	if _, err := s.server.Login(username, now.Password); err != nil {
		s.Errorf("the new password: %v", err)
	}
	if _, err := s.server.Login(username, firstPassword); err == nil {
		s.Error("the former password still works")
	}
}

// rotateRoot expects the rotation to work, and the connection after it.
func (s *site) rotateRoot() {
	s.Helper()
	s.put("rotate-root/db", object{"without_backup": true})
	if _, err := s.server.Login(s.admin, firstPassword); err == nil {
		s.Error("the former password of the connection still works")
	}
	if h := s.health(); !h.Healthy {
		s.Errorf("after the rotation: %v", h)
	}
}

// revokesWithoutAccount checks that the statements of a role clean a table up although the server
// has no account: the role creates none, or an administrator has dropped it.
func (s *site) revokesWithoutAccount(table, create, drop string) {
	s.Helper()
	insert, remove := "INSERT INTO "+table+" VALUES ('{{name}}')", "DELETE FROM "+table+" WHERE name = '{{name}}'"
	empty := func() { s.Helper(); s.contains(s.value("SELECT name FROM %s", table), "") }
	s.role(insert, nil)
	_, lease, err := s.m.Lease(engine.Read, "creds/app", none)
	if err != nil {
		s.Fatal(err)
	}
	s.contains(fmt.Sprint(s.m.EndWithWarnings(lease)), "has no revocation_statements")
	s.role(insert, object{"revocation_statements": "DELETE FROM " + table + "_typo"})
	s.rejected(s.m.End(lease), "table that does not exist")
	s.role(insert, object{"revocation_statements": remove})
	if err := s.m.End(lease); err != nil {
		s.Error(err)
	}
	empty()
	for _, tt := range []struct{ revocation, warning string }{{remove + ";" + drop, ""}, {"NONSENSE", "may remain"}} {
		s.role(insert+";"+create, object{"revocation_statements": tt.revocation})
		out, lease, err := s.m.Lease(engine.Read, "creds/app", none)
		if err != nil {
			s.Fatal(err)
		}
		s.exec(strings.ReplaceAll(drop, "{{name}}", out.(*conclavev1.DatabaseCredentials).Username))
		warnings, err := s.m.EndWithWarnings(lease)
		if s.contains(strings.Join(warnings, "\n"), tt.warning); err != nil {
			s.Error(err)
		}
		if tt.warning == "" {
			empty()
		}
	}
}
