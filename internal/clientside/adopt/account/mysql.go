package account

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/go-sql-driver/mysql"
)

type mySQL struct{ db *sql.DB }

// mySQLTLS maps the settings of common clients to those of the driver. Any other one gets full
// verification.
var mySQLTLS = map[string]string{
	"": "preferred", "prefer": "preferred", "preferred": "preferred", "disable": "false", "disabled": "false", "false": "false",
	"require": "skip-verify", "required": "skip-verify", "skip-verify": "skip-verify",
}

func (a *Account) connectMySQL(ctx context.Context, password string) (session, error) {
	c := mysql.NewConfig()
	c.User, c.Passwd, c.Logger = a.User, password, new(mysql.NopLogger)
	c.Net, c.Addr, c.TLSConfig = "tcp", net.JoinHostPort(cmp.Or(a.Host, "localhost"), a.Port), cmp.Or(mySQLTLS[strings.ToLower(a.TLS)], "true")
	if a.Socket != "" {
		c.Net, c.Addr, c.TLSConfig = "unix", a.Socket, "false"
	}
	connector, err := mysql.NewConnector(c)
	if err != nil {
		return nil, err
	}
	s := mySQL{sql.OpenDB(connector)}
	if err = s.db.PingContext(ctx); err != nil {
		s.close(ctx)
	}
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok && (e.Number == 1045 || e.Number == 1698) {
		return nil, ErrRejected
	}
	return s, err
}

func (s mySQL) facts(ctx context.Context) (f Facts, err error) {
	// An account without global privileges sees only its own row, with USAGE.
	err = s.db.QueryRowContext(ctx, `SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', -1), CONCAT_WS(' ', CURRENT_USER(), @@hostname, @@port, @@datadir),
		EXISTS (SELECT 1 FROM information_schema.user_privileges WHERE privilege_type <> 'USAGE')`).Scan(&f.OnlyFrom, &f.Identity, &f.Administrative)
	if strings.ContainsAny(f.OnlyFrom, "%/") {
		f.OnlyFrom = ""
	}
	return f, err
}

func (s mySQL) setPassword(ctx context.Context, password string) error {
	var version string
	if err := s.db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version); err != nil {
		return err
	}
	value := "'" + password + "'"
	if strings.Contains(version, "MariaDB") {
		value = "PASSWORD(" + value + ")"
	}
	if _, err := s.db.ExecContext(ctx, "SET PASSWORD = "+value); err != nil {
		if e, ok := errors.AsType[*mysql.MySQLError](err); ok { // its message can quote the statement
			return fmt.Errorf("SET PASSWORD failed with error %d; check the server's password rules, and that it is writable", e.Number)
		}
		return err
	}
	return nil
}

func (s mySQL) close(context.Context) { _ = s.db.Close() }
