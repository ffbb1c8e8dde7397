package dbtest

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
)

// MariaDB starts a server with the empty database "test".
func MariaDB(t testing.TB, opts ...Option) *Server {
	t.Helper()
	program := find(t, "mariadb-server", "mariadbd", "/usr/sbin/mariadbd")
	s, o := newServer(t, opts)
	s.program, s.hello = program, "SELECT 1"
	s.run(find(t, "mariadb-server", "mariadb-install-db"), "--no-defaults", "--datadir="+s.path("data"), "--auth-root-authentication-method=normal", "--skip-name-resolve", "--skip-test-db")
	s.args = s.mysqlArguments()
	if o.tls {
		s.args = append(s.args, "--ssl-ca="+s.path("clients.pem"), "--ssl-cert="+s.path("server.pem"), "--ssl-key="+s.path("server.key"))
	}
	for _, setting := range o.settings {
		s.args = append(s.args, "--"+setting)
	}
	s.login = s.loginMySQL
	s.Start()
	return s
}

// mysqlArguments are those that MariaDB and MySQL share.
func (s *Server) mysqlArguments() []string {
	quoted := strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(s.Password)
	s.write("init.sql", fmt.Sprintf("CREATE USER IF NOT EXISTS '%s'@'%%' IDENTIFIED BY '%s';\nGRANT ALL ON *.* TO '%[1]s'@'%%' WITH GRANT OPTION;\nCREATE DATABASE IF NOT EXISTS test;\n", s.User, quoted))
	return []string{
		"--no-defaults", "--datadir=" + s.path("data"), "--bind-address=" + s.Host, fmt.Sprintf("--port=%d", s.Port), "--socket=" + s.path("socket"),
		"--pid-file=" + s.path("pid"), "--init-file=" + s.path("init.sql"), "--skip-name-resolve", "--innodb-flush-log-at-trx-commit=0", "--innodb-buffer-pool-size=32M",
	}
}

func (s *Server) loginMySQL(ctx context.Context, user, password string) (*Session, error) {
	c := mysql.NewConfig()
	c.User, c.Passwd, c.Net, c.Addr = user, password, "tcp", s.Address()
	c.Logger = new(mysql.NopLogger)
	if s.CA != "" {
		c.TLS = s.TLSConfig()
	}
	connector, err := mysql.NewConnector(c)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	one, err := db.Conn(ctx)
	if err != nil {
		_ = db.Close()
		return nil, err
	}
	query := func(ctx context.Context, statement string) ([][]string, error) {
		rows, err := one.QueryContext(ctx, statement)
		if err != nil {
			return nil, err
		}
		defer func() { _ = rows.Close() }()
		return collect(rows)
	}
	return &Session{query, func() { _, _ = one.Close(), db.Close() }}, nil
}

func collect(rows *sql.Rows) (all [][]string, err error) {
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	for rows.Next() {
		line := make([]sql.NullString, len(columns))
		into := make([]any, len(columns))
		for i := range line {
			into[i] = &line[i]
		}
		if err := rows.Scan(into...); err != nil {
			return nil, err
		}
		text := make([]string, len(line))
		for i, v := range line {
			text[i] = v.String
		}
		all = append(all, text)
	}
	return all, rows.Err()
}
