package account

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/conclave-secrets/conclave/internal/pgscram"
)

type postgreSQL struct{ conn *pgconn.PgConn }

// postgreSQLTLS is like mySQLTLS.
var postgreSQLTLS = map[string]string{
	"": "prefer", "allow": "prefer", "prefer": "prefer", "disable": "disable", "false": "disable",
	"require": "require", "no-verify": "require", "verify-ca": "verify-ca", "verifyca": "verify-ca",
}

func (a *Account) connectPostgreSQL(ctx context.Context, password string) (session, error) {
	settings := url.Values{
		"host": {a.Where()}, "port": {a.Port}, "sslmode": {cmp.Or(postgreSQLTLS[strings.ToLower(a.TLS)], "verify-full")},
		"passfile": {""}, "sslcert": {""}, "sslkey": {""}, // only the password may authenticate
	}
	c, err := pgconn.ParseConfig("postgresql:///?" + settings.Encode())
	if err != nil {
		return nil, err
	}
	c.User, c.Password, c.Database = a.User, password, cmp.Or(a.Database, "postgres")
	conn, err := pgconn.ConnectConfig(ctx, c)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == "28P01" {
		return nil, ErrRejected
	}
	return postgreSQL{conn}, err
}

func (s postgreSQL) facts(ctx context.Context) (Facts, error) {
	r, err := s.conn.Exec(ctx, "SELECT 1 FROM pg_catalog.pg_roles WHERE (rolsuper OR rolcreaterole OR rolreplication) AND pg_catalog.pg_has_role(session_user, oid, 'member');"+
		"SELECT pg_catalog.concat(session_user, ' ', EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time()))").ReadAll()
	if err != nil || len(r) != 2 || len(r[1].Rows) != 1 || len(r[1].Rows[0]) != 1 {
		return Facts{}, cmp.Or(err, errors.New("the database does not describe the account"))
	}
	return Facts{Administrative: len(r[0].Rows) > 0, Identity: string(r[1].Rows[0][0])}, nil
}

// setPassword sends a verifier, which keeps the password out of the server's log.
func (s postgreSQL) setPassword(ctx context.Context, _, password string, _ bool) error {
	verifier, err := pgscram.Verifier(password)
	if err != nil {
		return err
	}
	err = s.conn.Exec(ctx, "SET ROLE NONE; ALTER ROLE SESSION_USER PASSWORD '"+verifier+"'").Close()
	// A password rule, a standby, a missing permission, or a hook's exception.
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && slices.Contains([]string{"22023", "25006", "42501", "0A000", "P0001"}, e.Code) {
		return refusal{err}
	}
	return err
}

func (s postgreSQL) close(ctx context.Context) { _ = s.conn.Close(ctx) }
