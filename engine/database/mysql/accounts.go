package mysql

import (
	"context"
	"crypto/sha1"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// byCertificate are the usual statements for an account without a password.
const byCertificate = `CREATE USER '{{name}}'@'%' REQUIRE SUBJECT '/CN={{name}}'`

// proof is SQL for a password that servers may log. MySQL hides passwords in its logs, MariaDB does
// not, and takes a hash (mysql_native_password).
func (s *server) proof(password string) string {
	if !s.mariaDB || s.sendPasswords || password == "" {
		return ""
	}
	first := sha1.Sum([]byte(password))
	return fmt.Sprintf("PASSWORD '*%X'", sha1.Sum(first[:]))
}

// change runs the statements of a step. Accept says which errors don't count.
func (s *server) change(ctx context.Context, step statement.Step, texts, usual []string, a *driver.Account, accept func(*statement.Template, error) bool) error {
	own := len(texts) > 0
	if !own {
		texts = usual
	}
	templates, err := parse(step, texts)
	if err != nil {
		return engine.Reject(err)
	}
	values := &statement.Values{Name: a.Name, Password: a.Password, Proof: s.proof(a.Password), Expiration: a.Expires.UTC().Format(time.DateTime)}
	err = s.session(ctx, func(c *sql.Conn) error {
		passwords := 0
		for i, t := range templates {
			passwords += t.Passwords()
			err := s.run(ctx, c, t, values)
			if err == nil || accept(t, err) {
				continue
			}
			what := ""
			if own {
				what = fmt.Sprintf("%s, statement %d: ", step.Name, i+1)
			}
			// There is no rollback, so a rotation is rejected only if no password can have been
			// set.
			if err = explainStatement(err, what); step.Name == statement.Rotation.Name && passwords > min(t.Passwords(), 1) {
				return fault.From(err)
			}
			return err
		}
		if own && slices.ContainsFunc(templates, func(t *statement.Template) bool { return t.Is("SET") || t.Is("USE") }) {
			discard(c)
		}
		return nil
	})
	return explain(err, "")
}

// run fills in a statement and sends it. A server that validates passwords rejects a hash,
// and ALTER USER reports that as a failure of the account.
func (s *server) run(ctx context.Context, c *sql.Conn, t *statement.Template, v *statement.Values) error {
	text, err := t.Render(v)
	if err != nil {
		return engine.Reject(err)
	}
	_, err = c.ExecContext(ctx, s.mark+text)
	if v.Proof == "" || number(err) != option && (number(err) != accountThere || !t.Is("ALTER", "USER")) {
		return err
	}
	plain := *v
	plain.Proof = ""
	if text, err = t.Render(&plain); err != nil {
		return err
	}
	_, err = c.ExecContext(ctx, s.mark+text)
	return err
}

func never(*statement.Template, error) bool { return false }

func (s *server) Create(ctx context.Context, a *driver.Account, st *driver.Statements) error {
	usual := Driver().Default.Creation
	if a.Password == "" {
		usual = []string{byCertificate}
	}
	var taken error
	err := s.change(ctx, statement.Creation, st.Creation, usual, a, func(t *statement.Template, err error) bool {
		if number(err) != accountThere || !t.Is("CREATE", "USER") && !t.Is("EXECUTE") {
			return false
		}
		taken = s.existing(ctx, a)
		return taken == nil
	})
	if taken != nil {
		return taken
	}
	if err != nil && len(st.Rollback) > 0 {
		return errors.Join(err, s.change(ctx, statement.Rollback, st.Rollback, nil, a, never))
	}
	return err
}

// existing returns an error if an account that is there already was not left by an earlier attempt
// to create this one.
func (s *server) existing(ctx context.Context, a *driver.Account) error {
	if a.Password != "" {
		if err := s.Login(ctx, a); !fault.Is(err, fault.Unauthenticated) {
			return err
		}
	} else if all, err := column(ctx, s.db, "SHOW CREATE USER "+quote(a.Name)+"@'%'"); err == nil && strings.Contains(strings.Join(all, ""), "REQUIRE SUBJECT '/CN="+a.Name+"'") {
		return nil
	}
	return engine.Reject(fault.New(fault.AlreadyExists, "MySQL: an account with this name already exists; change username_template to generate unique names"))
}

// Renew has nothing to do by itself, because accounts have no end there.
func (s *server) Renew(ctx context.Context, a *driver.Account, st *driver.Statements) error {
	if len(st.Renewal) == 0 {
		return nil
	}
	return s.change(ctx, statement.Renewal, st.Renewal, nil, a, never)
}

func quote(s string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(s) + "'"
}

// hosts returns those of a username. Each is an account with its own password.
func (s *server) hosts(ctx context.Context, name string) (all []string, err error) {
	err = s.session(ctx, func(c *sql.Conn) (err error) {
		all, err = column(ctx, c, "SELECT host FROM mysql.user WHERE user = ?", name)
		return needs(err, noSelect)
	})
	return all, explain(err, "")
}

// perHost returns a statement for each host.
func perHost(format string, hosts []string) (all []string) {
	for _, host := range hosts {
		all = append(all, fmt.Sprintf(format, quote(host)))
	}
	return all
}

func (s *server) Accounts(ctx context.Context) ([]string, error) {
	all, err := column(ctx, s.db, "SELECT DISTINCT user FROM mysql.user WHERE host <> '' AND user NOT LIKE 'mysql.%'")
	return all, explain(err, "")
}

func (s *server) Login(ctx context.Context, a *driver.Account) error {
	c := s.config.Clone()
	c.User, c.Passwd, c.DBName = a.Name, a.Password, ""
	connector, err := mysql.NewConnector(c)
	if err != nil {
		return errURL
	}
	db := sql.OpenDB(connector)
	defer func() { _ = db.Close() }()
	err = db.PingContext(ctx)
	if loginRejected(err) {
		return fault.New(fault.Unauthenticated, "MySQL rejected the password of the account")
	}
	return explain(err, "")
}
