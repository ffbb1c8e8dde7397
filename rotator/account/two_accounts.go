package account

import (
	"context"
	"strings"
)

// Profile is what must be equal for two PostgreSQL accounts that take turns. It comes from the
// catalogs, because a pooler's sessions can be older than a setting.
type Profile struct {
	// Settings are those of ALTER ROLE, without the role.
	Settings        []string
	ConnectionLimit string
	OwnsObjects     bool
}

func (a *Account) withPostgreSQL(ctx context.Context, password string, use func(context.Context, postgreSQL) error) error {
	return a.with(ctx, password, func(ctx context.Context, s session) error { return use(ctx, s.(postgreSQL)) })
}

// Profile describes a PostgreSQL account.
func (a *Account) Profile(ctx context.Context, password string) (p Profile, err error) {
	err = a.withPostgreSQL(ctx, password, func(ctx context.Context, s postgreSQL) error {
		rows, err := s.query(ctx, `WITH own AS (SELECT oid, rolconnlimit FROM pg_catalog.pg_roles WHERE rolname = session_user)
			SELECT 'limit', rolconnlimit::text FROM own
			UNION SELECT 'owns', '' FROM own JOIN pg_catalog.pg_shdepend ON refobjid = own.oid AND deptype = 'o'
			UNION SELECT 'setting', entry || ' in ' || setdatabase FROM own JOIN pg_catalog.pg_db_role_setting ON setrole = own.oid, pg_catalog.unnest(setconfig) AS entry
				WHERE entry NOT LIKE 'role=%'
			ORDER BY 1, 2`)
		for _, row := range rows {
			switch row[0] {
			case "limit":
				p.ConnectionLimit = row[1]
			case "owns":
				p.OwnsObjects = true
			default:
				p.Settings = append(p.Settings, row[1])
			}
		}
		return err
	})
	return p, err
}

// ChangeRole replaces the password of a role that the account is a member of.
func (a *Account) ChangeRole(ctx context.Context, password, role, next string) error {
	quoted := `"` + strings.ReplaceAll(role, `"`, `""`) + `"`
	return a.withPostgreSQL(ctx, password, func(ctx context.Context, s postgreSQL) error { return s.setPasswordAs(ctx, quoted, next) })
}
