package account

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/setupsql"
)

// Host is one of the MariaDB accounts that have the same username.
type Host struct {
	Name string
	// HasPassword and HasOther refer to the two passwords of the request.
	HasPassword, HasOther bool
	// Plugins are those besides mysql_native_password, whose passwords cannot be compared.
	Plugins []string
}

// The actions of setupsql.Procedure.
const (
	ListHosts   = "list"
	AddOther    = "add"
	RemoveOther = "remove"
)

func (a *Account) withMySQL(ctx context.Context, password string, use func(context.Context, mySQL) error) error {
	return a.with(ctx, password, func(ctx context.Context, s session) error { return use(ctx, s.(mySQL)) })
}

// CallProcedure performs an action on all hosts of a MariaDB account that have the password, and
// describes all hosts afterward.
func (a *Account) CallProcedure(ctx context.Context, action, password, other string) (all []Host, err error) {
	err = a.withMySQL(ctx, password, func(ctx context.Context, s mySQL) error {
		rows, err := s.db.QueryContext(ctx, "CALL "+setupsql.Procedure(a.User)+"(?, ?, ?)", action, nativeHash(password), nativeHash(other))
		if err != nil {
			return err
		}
		defer rows.Close()
		for rows.Next() {
			var h Host
			var plugins string
			if err := rows.Scan(&h.Name, &h.HasPassword, &h.HasOther, &plugins); err != nil {
				return err
			}
			h.Plugins = strings.Fields(plugins)
			all = append(all, h)
		}
		return rows.Err()
	})
	switch {
	case hasNumber(err, 1044, 1049, 1305, 1370, 1449): // the procedure, its definer, or the permission
		return nil, ErrNoSetup
	case hasNumber(err, 1290):
		return nil, errors.New("the server accepts no password hashes; turn off strict_password_validation, or rotate in place")
	}
	return all, statementError("the procedure", err)
}

func nativeHash(password string) string {
	once := sha1.Sum([]byte(password))
	return fmt.Sprintf("*%X", sha1.Sum(once[:]))
}

// CheckRetention fails unless a MySQL account may keep two passwords.
func (a *Account) CheckRetention(ctx context.Context, password string) error {
	return a.withMySQL(ctx, password, func(ctx context.Context, s mySQL) error {
		var allowed bool
		err := s.db.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM information_schema.user_privileges
			WHERE privilege_type = 'APPLICATION_PASSWORD_ADMIN' AND REPLACE(grantee, '''', '') = REPLACE(CURRENT_USER(), '''', ''))`).Scan(&allowed)
		if err == nil && !allowed {
			return ErrNoSetup
		}
		return err
	})
}

// Retain is like Add, but fails unless the MySQL account keeps its current password.
func (a *Account) Retain(ctx context.Context, current, next string) error {
	return a.change(ctx, current, next, retainAlways)
}
