package dbtest

import (
	"context"
	"fmt"
	"net/url"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
)

// PostgreSQL starts a server. Clients prove themselves by SCRAM. Query uses the database
// "postgres".
func PostgreSQL(t testing.TB, opts ...Option) *Server {
	t.Helper()
	return startPostgreSQL(t, find(t, "postgresql", "postgres", "/usr/lib/postgresql/*/bin/postgres"), opts)
}

func startPostgreSQL(t testing.TB, program string, opts []Option) *Server {
	t.Helper()
	program, err := filepath.EvalSymlinks(program) // initdb lies beside it
	if err != nil {
		t.Fatal(err)
	}
	s, o := newServer(t, opts)
	s.program, s.hello, s.end = program, "SELECT 1", syscall.SIGINT
	s.write("password", s.Password)
	s.run(filepath.Join(filepath.Dir(program), "initdb"), "-D", s.path("data"), "-U", s.User, "--pwfile", s.path("password"),
		"--auth=scram-sha-256", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync")
	s.args = []string{"-D", s.path("data"), "-h", s.Host, "-p", fmt.Sprint(s.Port), "-k", s.Dir, "-F", "-c", "shared_buffers=32MB"}
	if o.tls {
		s.args = append(s.args, "-c", "ssl=on", "-c", "ssl_cert_file="+s.path("server.pem"), "-c", "ssl_key_file="+s.path("server.key"), "-c", "ssl_ca_file="+s.path("clients.pem"))
	}
	if o.clientCA != "" {
		s.write("data/pg_hba.conf", "hostssl all "+s.User+" all scram-sha-256\nhostssl all all all cert clientcert=verify-full\n")
	}
	for _, setting := range o.settings {
		s.args = append(s.args, "-c", setting)
	}
	s.login = s.loginPostgreSQL
	s.Start()
	return s
}

// URL is that of a database of a PostgreSQL server, for a user.
func (s *Server) URL(user, password, database string) string {
	u := url.URL{Scheme: "postgresql", User: url.UserPassword(user, password), Host: s.Address(), Path: database}
	return u.String()
}

func (s *Server) loginPostgreSQL(ctx context.Context, user, password string) (*Session, error) {
	c, err := pgx.Connect(ctx, s.URL(user, password, "postgres"))
	if err != nil {
		return nil, err
	}
	query := func(ctx context.Context, statement string) ([][]string, error) {
		rows, err := c.Query(ctx, statement, pgx.QueryExecModeSimpleProtocol)
		if err != nil {
			return nil, err
		}
		return pgx.CollectRows(rows, func(row pgx.CollectableRow) ([]string, error) {
			line := make([]string, len(row.RawValues()))
			for i, v := range row.RawValues() {
				line[i] = string(v)
			}
			return line, nil
		})
	}
	return &Session{query, func() { _ = c.Close(context.Background()) }}, nil
}
