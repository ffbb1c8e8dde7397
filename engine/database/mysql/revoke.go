package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const sessionsOf = "SELECT id FROM information_schema.processlist WHERE user = ?"

// Lock tries each step even if another one is rejected. Sessions are closed first, because one can
// hold a lock that ALTER USER needs.
func (s *server) Lock(ctx context.Context, name string, st *driver.Statements) error {
	hosts, unread := s.hostsToRevoke(ctx, name, st)
	if unread != nil && !engine.IsRejected(unread) {
		return unread
	}
	err := s.session(ctx, func(c *sql.Conn) (first error) {
		_, _ = closeFound(ctx, c, sessionsOf, name) // repeated below
		for _, host := range hosts {
			_, err := c.ExecContext(ctx, s.mark+"ALTER USER IF EXISTS "+quote(name)+"@"+quote(host)+" ACCOUNT LOCK")
			first = cmp.Or(first, explainStatement(err, "cannot lock the account: "))
		}
		if first = cmp.Or(first, unread); first != nil {
			s.closeUnseen(ctx, c, name)
			return first
		}
		return s.closeSessions(ctx, c, name)
	})
	return explain(err, "")
}

// EndSessions leaves the sessions that begin meanwhile, because those have the new password.
func (s *server) EndSessions(ctx context.Context, name string) error {
	return explain(s.session(ctx, func(c *sql.Conn) error {
		if err := seesSessions(ctx, c); err != nil {
			return err
		}
		ids, err := column(ctx, c, sessionsOf+" AND id <> CONNECTION_ID()", name)
		if err == nil && len(ids) > 0 {
			err = closeAll(ctx, c, sessionsOf+" AND id IN ("+strings.Join(ids, ",")+")", name)
		}
		return explainStatement(err, "cannot close the sessions of the account: ")
	}), "")
}

func (s *server) Remove(ctx context.Context, name string, st *driver.Statements) error {
	hosts, unread := s.hostsToRevoke(ctx, name, st)
	if unread != nil && !engine.IsRejected(unread) {
		return unread
	}
	defines := driver.Kept(name, "it is the definer of a view, routine, trigger or event, and that code keeps running with its privileges; drop the code or recreate it with another DEFINER, and then drop the account")
	if len(st.Revocation) == 0 && s.isDefiner(ctx, name, hosts) {
		return defines
	}
	var err error
	if len(hosts) == 0 {
		err = driver.WithoutAccount(name, st, s.change(ctx, statement.Revocation, st.Revocation, nil, &driver.Account{Name: name}, lacksAccount))
	} else {
		err = s.drop(ctx, name, hosts, st.Revocation)
	}
	if number(err) == stillDefiner {
		return defines
	}
	if _, warning := errors.AsType[driver.Warning](err); unread != nil || err != nil && !warning {
		return cmp.Or(unread, err)
	}
	return cmp.Or(explain(s.session(ctx, func(c *sql.Conn) error { return s.closeSessions(ctx, c, name) }), ""), err)
}

// lacksAccount reports whether a statement failed because its account or a grant does not exist.
func lacksAccount(_ *statement.Template, err error) bool {
	return slices.Contains([]uint16{1133, 1141, 1147, 1269, accountThere, 1403, 1962, 3162, 3523}, number(err))
}

var dropsUser = lazyregexp.New(`(?i)\bDROP\s+USER\b`)

// drop runs the statements of a role, if it has any. If they drop the account for one host, it is
// dropped for all.
func (s *server) drop(ctx context.Context, name string, hosts, own []string) (err error) {
	a := &driver.Account{Name: name}
	if len(own) > 0 {
		dropped := func(t *statement.Template, err error) bool {
			return t.Is("DROP", "USER") && number(err) == accountThere
		}
		if err := s.change(ctx, statement.Revocation, own, nil, a, dropped); err != nil {
			return err
		}
		if hosts, err = s.hosts(ctx, name); err != nil {
			return err
		}
		if len(hosts) > 0 && !slices.ContainsFunc(driver.Expand(own), dropsUser.MatchString) {
			return driver.Kept(name, driver.NotDropped)
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	return s.change(ctx, statement.Revocation, nil, perHost("DROP USER IF EXISTS '{{name}}'@%s", hosts), a, never)
}

var hostInStatement = lazyregexp.New("\\{\\{(?:user)?name\\}\\}['\"`]*@['\"`]*([\\w.:%/-]+)")

// hostsToRevoke returns the hosts of an account. If the connection may not read them, it returns
// that error together with the hosts that the role names: the revocation then does what it can, but
// is not done.
func (s *server) hostsToRevoke(ctx context.Context, name string, st *driver.Statements) ([]string, error) {
	hosts, err := s.hosts(ctx, name)
	if err == nil {
		return hosts, nil
	}
	hosts = []string{"%"}
	for _, found := range hostInStatement.FindAllStringSubmatch(strings.Join(driver.Expand(st.Creation), "\n"), -1) {
		if !slices.Contains(hosts, found[1]) {
			hosts = append(hosts, found[1])
		}
	}
	return hosts, err
}

// mayDefine matches a grant that lets an account create stored code, or the grant of a role.
var mayDefine = lazyregexp.New("(?m)ALL PRIVILEGES|CREATE VIEW|CREATE ROUTINE|TRIGGER|EVENT|^GRANT [`']")

// isDefiner reports whether stored code would stop working without an account. MariaDB drops such
// an account without an error. The search opens all table definitions there, so it is skipped for
// accounts that cannot define anything. What the connection may not see is not found.
func (s *server) isDefiner(ctx context.Context, name string, hosts []string) bool {
	for _, host := range hosts {
		grants, _ := column(ctx, s.db, "SHOW GRANTS FOR "+quote(name)+"@"+quote(host))
		if !mayDefine.MatchString(strings.Join(grants, "\n")) {
			continue
		}
		for _, table := range []string{"views", "routines", "triggers", "events"} {
			if found, _ := column(ctx, s.db, "SELECT 1 FROM information_schema."+table+" WHERE definer = "+quote(name+"@"+host)+" LIMIT 1"); len(found) > 0 {
				return true
			}
		}
	}
	return false
}

// closeSessions closes those of an account that can no longer log in.
func (s *server) closeSessions(ctx context.Context, c *sql.Conn, name string) error {
	if err := seesSessions(ctx, c); err != nil {
		s.closeUnseen(ctx, c, name)
		return err
	}
	return explainStatement(closeAll(ctx, c, sessionsOf, name), "")
}

// closeUnseen closes sessions by their username, which only MariaDB can. Nothing confirms it.
func (s *server) closeUnseen(ctx context.Context, c *sql.Conn, name string) {
	if s.mariaDB {
		_, _ = c.ExecContext(ctx, "KILL USER "+quote(name))
	}
}

// seesSessions fails without PROCESS. The process list itself would only be incomplete then.
func seesSessions(ctx context.Context, q querier) error {
	_, err := column(ctx, q, "SELECT COUNT(*) FROM information_schema.innodb_trx")
	return needs(err, noProcess)
}

// closeAll closes the sessions that a query finds, and waits until it finds none.
func closeAll(ctx context.Context, q querier, query string, args ...any) error {
	pauses := backoff.Pauses{First: time.Millisecond, Max: 100 * time.Millisecond}
	for polls := 1; ; polls++ {
		if n, err := closeFound(ctx, q, query, args...); err != nil || n == 0 {
			return err
		}
		if !sleep.For(ctx, pauses.After(polls)) {
			return ctx.Err()
		}
	}
}

// closeFound closes the sessions that a query finds, and returns their number. Amazon RDS offers a
// procedure instead of the privilege for KILL.
func closeFound(ctx context.Context, q querier, query string, args ...any) (int, error) {
	ids, err := column(ctx, q, query, args...)
	for _, id := range ids {
		_, failed := q.ExecContext(ctx, "KILL "+id)
		if number(failed) == notYourSession {
			if _, rds := q.ExecContext(ctx, "CALL mysql.rds_kill("+id+")"); rds == nil || number(rds) == noThread {
				failed = nil
			}
		}
		if number(failed) != noThread {
			err = cmp.Or(err, failed)
		}
	}
	return len(ids), err
}
