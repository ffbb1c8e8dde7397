package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/conclave-secrets/conclave/engine/database/driver"
)

const (
	maxOpen = 4
	maxIdle = 2 * time.Minute
)

type server struct {
	db      *sql.DB
	config  *mysql.Config
	mark    string
	mariaDB bool
	// sendPasswords turns the hashes for MariaDB off.
	sendPasswords bool
}

func open(ctx context.Context, s *driver.Settings) (*server, error) {
	config, err := configure(s)
	if err != nil {
		return nil, err
	}
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, errURL
	}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(maxOpen)
	if s.MaxOpen > 0 {
		db.SetMaxOpenConns(s.MaxOpen)
	}
	db.SetMaxIdleConns(maxOpen)
	if s.MaxIdle > 0 {
		db.SetMaxIdleConns(s.MaxIdle)
	}
	db.SetConnMaxIdleTime(maxIdle)
	db.SetConnMaxLifetime(s.MaxLifetime)
	out := &server{db: db, config: config, mark: mark(s), sendPasswords: s.SendPasswords}
	var version string
	err = db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version)
	out.mariaDB = strings.Contains(version, "MariaDB")
	if err == nil && s.Owner != "" {
		err = out.endFormer(ctx, marks(s))
	}
	if err != nil {
		_ = db.Close()
		return nil, explain(err, "")
	}
	return out, nil
}

// endFormer ends the statements of leaders of earlier terms, which would come late.
func (s *server) endFormer(ctx context.Context, marks string) error {
	return closeAll(ctx, s.db, "SELECT id FROM information_schema.processlist WHERE info LIKE ? AND info < ? AND id <> CONNECTION_ID()", marks+"%", s.mark)
}

// querier is the pool, or one of its connections.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// column returns the values of a query with one column.
func column(ctx context.Context, q querier, query string, args ...any) ([]string, error) {
	rows, err := q.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	var all []string
	for rows.Next() {
		var one string
		if err := rows.Scan(&one); err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, rows.Err()
}

func (s *server) Close() { _ = s.db.Close() }

func (s *server) Ping(ctx context.Context) error { return explain(s.db.PingContext(ctx), "") }

// session calls f with a connection of its own. The server limits what waits for a lock there, and
// what is under way when the context ends is ended.
func (s *server) session(ctx context.Context, f func(*sql.Conn) error) error {
	c, err := s.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	var id int64
	if err := c.QueryRowContext(ctx, "SELECT CONNECTION_ID()").Scan(&id); err != nil {
		return err
	}
	if end, ok := ctx.Deadline(); ok {
		seconds := max(1, int(time.Until(end).Seconds()))
		if _, err := c.ExecContext(ctx, fmt.Sprintf("SET SESSION lock_wait_timeout = %d, innodb_lock_wait_timeout = %[1]d", seconds)); err != nil {
			return err
		}
	}
	if err = f(c); err != nil {
		discard(c) // a session never sees global privileges that are granted after its login
	}
	if ctx.Err() != nil {
		after, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_, _ = s.db.ExecContext(after, fmt.Sprintf("KILL %d", id)) // the client has only closed its side
	}
	return err
}
