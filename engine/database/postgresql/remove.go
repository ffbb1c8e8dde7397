package postgresql

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The reasons why an account stays. Its objects never pass to the connection's account, because a
// SECURITY DEFINER function would then run with the privileges of an administrator.
const (
	noOwner    = "it owns objects and its role has no reassign_owned_to; reassign or drop the objects, and then drop the account"
	wrongOwner = "its objects would pass to the account of the connection; reassign them to an application role, and then drop the account"
)

// references selects what keeps an account from being dropped, in all databases.
func references(name string) string {
	return "SELECT dbid FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = " + oid(name)
}

// objects selects the references that hold data or code.
func objects(name string) string {
	return references(name) + " AND deptype = 'o' AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)"
}

// holdings describe an account that is to be removed.
type holdings struct {
	// admin is the account of the connection.
	admin            string
	owns, referenced bool
}

// inspect returns nil if there is no such account.
func inspect(ctx context.Context, c *pgconn.PgConn, name string) (*holdings, error) {
	rows, err := query(ctx, c, "SELECT session_user, EXISTS (%s), EXISTS (%s) WHERE %s IS NOT NULL", objects(name), references(name), oid(name))
	if err != nil || len(rows) != 1 || len(rows[0]) != 3 {
		return nil, err
	}
	return &holdings{rows[0][0], rows[0][1] == "t", rows[0][2] == "t"}, nil
}

func (s *server) Remove(ctx context.Context, name string, st *driver.Statements) error {
	statements, err := s.render(statement.Revocation, st.Revocation, Driver().Default.Revocation, &driver.Account{Name: name})
	if err != nil {
		return engine.Reject(err)
	}
	var kept string
	err = s.use(ctx, func(c *pgconn.PgConn) (err error) {
		// After DROP ROLE, nothing would connect a session with the name.
		if err := closeSessions(ctx, c, name); err != nil {
			return explain(err, "cannot close the sessions of the account: ")
		}
		if kept, err = s.remove(ctx, c, name, st, statements); kept != "" {
			return explain(apply(ctx, c, []string{lockTimeout}, []string{noLoginFor(name)}), "") // Lock did not wait for the disk
		}
		return err
	})
	if err == nil && kept != "" {
		return driver.Kept(name, kept)
	}
	return explainStep(err, statement.Revocation, st.Revocation)
}

// remove drops an account, or returns why it has to stay.
func (s *server) remove(ctx context.Context, c *pgconn.PgConn, name string, st *driver.Statements, statements []string) (kept string, err error) {
	has, err := inspect(ctx, c, name)
	if has == nil {
		return "", err
	}
	own, orphans := len(st.Revocation) > 0, has.owns && st.NewOwner == ""
	switch {
	case orphans && !own:
		return noOwner, nil
	case has.owns && st.NewOwner == has.admin, orphans && reassignsTo(statements, has.admin):
		return wrongOwner, nil
	}
	if own || has.referenced {
		if err := join(ctx, c, name); err != nil && !declined(err) { // the statements may not need it
			return "", explain(err, "")
		}
	}
	release := releaseStatements(name, has, st)
	if err := s.releaseElsewhere(ctx, c, name, release); err != nil {
		return "", err
	}
	setup := append([]string{lockTimeout}, release...)
	if !own {
		return "", apply(ctx, c, setup, statements)
	}
	err = apply(ctx, c, setup, statements, reset...)
	if orphans && code(err) == stillNeeded {
		return noOwner, nil
	}
	if err != nil {
		return "", err
	}
	if has, err = inspect(ctx, c, name); has != nil {
		return driver.NotDropped, nil
	}
	return "", err
}

// releaseStatements run in each database that refers to an account, before it is dropped.
func releaseStatements(name string, has *holdings, st *driver.Statements) (all []string) {
	who := quoted(name, `"`)
	if has.owns && st.NewOwner != "" {
		all = append(all, "REASSIGN OWNED BY "+who+" TO "+quoted(st.NewOwner, `"`))
	}
	if has.referenced && len(st.Revocation) == 0 {
		// DROP OWNED is for privileges. It would also drop an object that has appeared meanwhile.
		const here = " AND dbid IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))"
		all = append(all, fmt.Sprintf("SELECT 1 / (NOT EXISTS (%s))::int", objects(name)+here), "DROP OWNED BY "+who)
	}
	return all
}

var reassignment = regexp.MustCompile(`(?is)\bREASSIGN\s+OWNED\s+BY\b.*?\bTO\s+("(?:[^"]|"")+"|[^\s;'"]+)`)

// reassignsTo reports whether statements pass objects to an account, by its name or as the current
// user.
func reassignsTo(statements []string, admin string) bool {
	for _, text := range statements {
		for _, found := range reassignment.FindAllStringSubmatch(text, -1) {
			if found[1] == quoted(admin, `"`) || slices.Contains([]string{admin, "current_user", "current_role", "session_user"}, strings.ToLower(found[1])) {
				return true
			}
		}
	}
	return false
}

// releaseElsewhere runs statements in the other databases that refer to an account.
func (s *server) releaseElsewhere(ctx context.Context, c *pgconn.PgConn, name string, statements []string) error {
	if len(statements) == 0 {
		return nil
	}
	rows, err := query(ctx, c, "SELECT datname FROM pg_database WHERE datallowconn AND datname <> current_database() AND oid IN (%s)", references(name))
	if err != nil {
		return err
	}
	for _, row := range rows {
		if err := s.releaseIn(ctx, row[0], statements); err != nil {
			return err
		}
	}
	return nil
}

func (s *server) releaseIn(ctx context.Context, database string, statements []string) error {
	what := fmt.Sprintf("the account has objects or privileges in the database %q: ", database)
	config := s.config.Copy()
	config.Database = database
	c, err := pgx.ConnectConfig(ctx, config)
	if code(err) != "" { // the connection's own database works
		return engine.Reject(fault.New(fault.Precondition, "PostgreSQL: %sthe connection cannot log in to it (SQLSTATE %s)", what, code(err)))
	}
	if err != nil {
		return explain(err, what)
	}
	defer func() { _ = c.Close(ctx) }()
	if err = compareClocks(ctx, c); err == nil {
		err = apply(ctx, c.PgConn(), []string{lockTimeout}, statements)
	}
	return explain(err, what)
}
