package postgresql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pgscram"
)

// plain are the usual statements for an account without a password.
const plain = `CREATE ROLE "{{name}}" WITH LOGIN VALID UNTIL '{{expiration}}'`

// expiration is when an account ends, in whole seconds, and not before its lease does.
func expiration(a *driver.Account) string {
	if a.Expires.IsZero() {
		return "infinity"
	}
	return a.Expires.Add(time.Second - 1).UTC().Truncate(time.Second).Format("2006-01-02 15:04:05-0700")
}

// render fills in the statements of a step, or the usual ones.
func (s *server) render(step statement.Step, texts, usual []string, a *driver.Account) ([]string, error) {
	if len(texts) == 0 {
		texts = usual
	}
	templates, err := parse(step, texts)
	if err != nil {
		return nil, err
	}
	values := &statement.Values{Name: a.Name, Password: a.Password, Expiration: expiration(a)}
	if a.Password != "" && !s.sendPasswords {
		proof, err := pgscram.Verifier(a.Password)
		if err != nil {
			return nil, err
		}
		values.Proof = quoted(proof, "'")
	}
	all := make([]string, len(templates))
	for i, t := range templates {
		if all[i], err = t.Render(values); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// reset takes back what statements of a role may have set for the session.
var reset = []string{"RESET SESSION AUTHORIZATION", "RESET ALL"}

// change runs the statements of a step as one transaction.
func (s *server) change(ctx context.Context, step statement.Step, texts, usual []string, a *driver.Account) error {
	statements, err := s.render(step, texts, usual, a)
	if err != nil {
		return engine.Reject(err)
	}
	var after []string
	if len(texts) > 0 {
		after = reset
	}
	return s.use(ctx, func(c *pgconn.PgConn) error { return s.apply(ctx, c, nil, statements, after...) })
}

// explainStep says which statement of a role has failed.
func explainStep(err error, step statement.Step, texts []string) error {
	what := ""
	if f, ok := errors.AsType[*failed](err); ok && len(texts) > 0 && f.statement >= 0 {
		what = fmt.Sprintf("%s, statement %d: ", step.Name, f.statement+1)
	}
	return explain(err, what)
}

func (s *server) Create(ctx context.Context, a *driver.Account, st *driver.Statements) error {
	usual := Driver().Default.Creation
	if a.Password == "" {
		usual = []string{plain}
	}
	err := s.change(ctx, statement.Creation, st.Creation, usual, a)
	if code(err) == alreadyThere {
		there, found := s.existing(ctx, a)
		if there || found != nil {
			return found
		}
	}
	return explainStep(err, statement.Creation, st.Creation)
}

// existing looks for an account with the name of a new one. If an earlier attempt has left it, it
// has all that the transaction gave it. Another's is left alone, and is an error.
func (s *server) existing(ctx context.Context, a *driver.Account) (there bool, err error) {
	var same bool
	err = s.pool.QueryRow(ctx, "SELECT coalesce(rolvaliduntil = $2::text::timestamptz, false) FROM pg_roles WHERE rolname = $1", a.Name, expiration(a)).Scan(&same)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return false, nil
	case err != nil:
		return false, explain(err, "")
	case same && !a.Expires.IsZero():
		return true, nil
	case a.Password != "":
		if err := s.Login(ctx, a); !fault.Is(err, fault.Unauthenticated) {
			return true, err
		}
	}
	return true, engine.Reject(fault.New(fault.AlreadyExists, "PostgreSQL: an account with this name already exists; change username_template to generate unique names"))
}

func (s *server) Renew(ctx context.Context, a *driver.Account, st *driver.Statements) error {
	return explainStep(s.change(ctx, statement.Renewal, st.Renewal, Driver().Default.Renewal, a), statement.Renewal, st.Renewal)
}

func (s *server) SetPassword(ctx context.Context, a *driver.Account, st *driver.Statements) error {
	return explainStep(s.change(ctx, statement.Rotation, st.Rotation, Driver().Default.Rotation, a), statement.Rotation, st.Rotation)
}

func (s *server) Accounts(ctx context.Context) ([]string, error) {
	rows, err := s.pool.Query(ctx, "SELECT rolname FROM pg_roles WHERE NOT starts_with(rolname, 'pg_')")
	if err != nil {
		return nil, explain(err, "")
	}
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return names, explain(err, "")
}

func (s *server) Login(ctx context.Context, a *driver.Account) error {
	c := s.config.Copy()
	c.User, c.Password = a.Name, a.Password
	c.RuntimeParams["application_name"] = "conclave"
	conn, err := pgx.ConnectConfig(ctx, c)
	switch {
	case hostRejected(err):
		return fault.Wrap(driver.ErrOtherHosts, fault.Unauthenticated, "pg_hba.conf does not allow the account to log in to this database from this host")
	case loginRejected(err):
		return fault.New(fault.Unauthenticated, "PostgreSQL rejected the password of the account")
	case code(err) == noRight: // to use this database, which comes after the password
		return nil
	case err != nil:
		return explain(err, "")
	}
	_ = conn.Close(ctx)
	return nil
}
