package account

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/setupsql"
)

// Host is one of the MariaDB or MySQL accounts that have the same username.
type Host struct {
	Name string
	// HasPassword and HasOther refer to the two passwords of the request.
	HasPassword, HasOther bool
	// Plugins are those whose passwords cannot be compared.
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

// CallProcedure performs an action on all hosts of the account that have the password, and
// describes all hosts afterward.
func (a *Account) CallProcedure(ctx context.Context, action, password, other string) (all []Host, err error) {
	err = a.withMySQL(ctx, password, func(ctx context.Context, s mySQL) error {
		facts, err := s.facts(ctx)
		if err != nil {
			return err
		}
		if !facts.IsMariaDB {
			all, err = s.callForEachHost(ctx, action, password, other)
			return err
		}
		var h Host
		var plugins string
		return s.eachRow(ctx, []any{&h.Name, &h.HasPassword, &h.HasOther, &plugins}, func() {
			h.Plugins = strings.Fields(plugins)
			all = append(all, h)
		}, "CALL "+setupsql.Procedure(a.User)+"(?, ?, ?)", action, nativeHash(password), nativeHash(other))
	})
	if hasNumber(err, 1290) {
		return nil, errors.New("the server is read-only, or accepts no password hashes; turn off strict_password_validation, or rotate in place")
	}
	return all, procedureError(err)
}

func procedureError(err error) error {
	if hasNumber(err, 1044, 1049, 1305, 1370, 1449) { // the procedure, its definer, or the permission
		return ErrNoSetup
	}
	return statementError("the procedure", err)
}

// eachRow scans each row of a statement into the same variables, and calls visit.
func (s mySQL) eachRow(ctx context.Context, into []any, visit func(), statement string, arguments ...any) error {
	rows, err := s.db.QueryContext(ctx, statement, arguments...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(into...); err != nil {
			return err
		}
		visit()
	}
	return rows.Err()
}

// saltedHost has the beginnings of a MySQL host's hashes.
type saltedHost struct {
	name, plugin string
	salts        [2]string
}

func (s mySQL) callForEachHost(ctx context.Context, action, password, other string) (all []Host, err error) {
	var hosts []saltedHost
	var row saltedHost
	err = s.eachRow(ctx, []any{&row.name, &row.plugin, &row.salts[0], &row.salts[1]}, func() { hosts = append(hosts, row) },
		"CALL "+setupsql.Procedure(s.user)+"('salts', '', '', '')")
	if err != nil {
		return nil, err
	}
	for _, salted := range hosts {
		h, err := s.callForHost(ctx, salted, action, password, other)
		if err != nil {
			return nil, err
		}
		all = append(all, h)
	}
	return all, nil
}

// hashers returns a function for each form in which the host can have a password.
func (h saltedHost) hashers() (all []func(password string) string) {
	if h.plugin == "mysql_native_password" {
		return append(all, nativeHash)
	}
	for _, text := range h.salts {
		salt, _ := hex.DecodeString(text)
		if h.plugin == "caching_sha2_password" && sha2Prefix.MatchString(string(salt)) {
			all = append(all, func(password string) string { return sha2Hash(string(salt), password) })
		}
	}
	return all
}

func (s mySQL) callForHost(ctx context.Context, salted saltedHost, action, password, other string) (Host, error) {
	h, hashers := Host{Name: salted.name}, salted.hashers()
	if len(hashers) == 0 {
		h.Plugins = []string{salted.plugin}
	}
	call := func(action, first, second string) (hasFirst, hasSecond bool, err error) {
		err = s.eachRow(ctx, []any{&hasFirst, &hasSecond}, func() {},
			"CALL "+setupsql.Procedure(s.user)+"(?, ?, ?, ?)", action, h.Name, fmt.Sprintf("%X", first), fmt.Sprintf("%X", second))
		return hasFirst, hasSecond, err
	}
	var own, others string // the hashes that the host has
	for _, hash := range hashers {
		first, second := hash(password), hash(other)
		hasFirst, hasSecond, err := call(ListHosts, first, second)
		if err != nil {
			return h, err
		}
		if hasFirst {
			own, h.HasPassword = first, true
		}
		if hasSecond {
			others, h.HasOther = second, true
		}
	}
	var err error
	switch {
	case !h.HasPassword:
	case action == AddOther && !h.HasOther:
		h.HasPassword, h.HasOther, err = call(action, own, newHashLike(own, other))
	case action == RemoveOther && h.HasOther:
		h.HasPassword, h.HasOther, err = call(action, own, others)
	}
	return h, err
}

// Inspection is a row of setupsql.Inspection.
type Inspection struct {
	Host, Unsupported string
	HasSecond         bool
}

// InspectHosts inspects all hosts of a MariaDB or MySQL account.
func (a *Account) InspectHosts(ctx context.Context, password string) (all []Inspection, err error) {
	err = a.withMySQL(ctx, password, func(ctx context.Context, s mySQL) error {
		var row Inspection
		return s.eachRow(ctx, []any{&row.Host, &row.Unsupported, &row.HasSecond}, func() { all = append(all, row) }, "CALL "+setupsql.Inspection(a.User)+"()")
	})
	return all, procedureError(err)
}

// Rules are what a MariaDB or MySQL account can see of its password rules without a procedure.
type Rules struct {
	// Lock names the rule that locks the account after failed logins, if any.
	Lock string
	// HasHistory says that MySQL rejects a password that the account has had.
	HasHistory bool
	// CanRetain says that a MySQL account may keep two passwords without the procedure.
	CanRetain bool
}

var (
	lockRule    = lazyregexp.New(` FAILED_LOGIN_ATTEMPTS [1-9]\d* PASSWORD_LOCK_TIME [1-9U]`)
	historyRule = lazyregexp.New(` PASSWORD (HISTORY|REUSE INTERVAL) [1-9]`)
)

// Rules describes the host that the account logs in as.
func (a *Account) Rules(ctx context.Context, password string) (r Rules, err error) {
	err = a.withMySQL(ctx, password, func(ctx context.Context, s mySQL) error {
		var name, value, definition string
		settings := map[string]string{}
		err := s.eachRow(ctx, []any{&name, &value}, func() { settings[name] = value },
			"SHOW GLOBAL VARIABLES WHERE variable_name IN ('max_password_errors', 'password_history', 'password_reuse_interval')")
		if limit := settings["max_password_errors"]; limit != "" && limit != "4294967295" {
			r.Lock = "the server setting max_password_errors"
		}
		if err != nil || settings["password_history"] == "" { // only MySQL has rules for an account
			return err
		}
		if err := s.db.QueryRowContext(ctx, "SHOW CREATE USER CURRENT_USER()").Scan(&definition); err != nil {
			return statementError("SHOW CREATE USER", err)
		}
		if lockRule.MatchString(definition) {
			r.Lock = "FAILED_LOGIN_ATTEMPTS"
		}
		r.HasHistory = historyRule.MatchString(strings.NewReplacer(
			"HISTORY DEFAULT", "HISTORY "+settings["password_history"], "INTERVAL DEFAULT", "INTERVAL "+settings["password_reuse_interval"]).Replace(definition))
		return s.db.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM information_schema.user_privileges
			WHERE privilege_type = 'APPLICATION_PASSWORD_ADMIN' AND REPLACE(grantee, '''', '') = REPLACE(CURRENT_USER(), '''', ''))`).Scan(&r.CanRetain)
	})
	return r, err
}
