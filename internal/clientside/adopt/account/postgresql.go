package account

import (
	"cmp"
	"context"
	"errors"
	"net/url"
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
		"host": {cmp.Or(a.Socket, a.Host, "localhost")}, "port": {a.Port}, "sslmode": {cmp.Or(postgreSQLTLS[strings.ToLower(a.TLS)], "verify-full")},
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
	r, err := s.conn.Exec(ctx, "SELECT 1 FROM pg_catalog.pg_roles WHERE (rolsuper OR rolcreaterole OR rolreplication) AND pg_catalog.pg_has_role(session_user, oid, 'member')").ReadAll()
	return Facts{Administrative: len(r) != 1 || len(r[0].Rows) > 0}, err
}

// setPassword sends a verifier, which keeps the password out of the server's log.
func (s postgreSQL) setPassword(ctx context.Context, password string) error {
	verifier, err := pgscram.Verifier(password)
	if err != nil {
		return err
	}
	return s.conn.Exec(ctx, "SET ROLE NONE; ALTER ROLE SESSION_USER PASSWORD '"+verifier+"'").Close()
}

func (s postgreSQL) close(ctx context.Context) { _ = s.conn.Close(ctx) }
