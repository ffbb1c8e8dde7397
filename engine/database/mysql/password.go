package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/statement"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const byPassword = "IDENTIFIED BY '{{password}}'"

// SetPassword changes the password for all hosts of a username that have one. For the connection's
// own username it changes only the account that is logged in: nobody is told that password, and
// the other hosts may be how an administrator gets in.
func (s *server) SetPassword(ctx context.Context, a *driver.Account, st *driver.Statements) error {
	hosts, err := s.hosts(ctx, a.Name)
	own := a.Name == s.config.User
	if engine.IsRejected(err) && (own || len(st.Rotation) > 0) { // only the warning needs the hosts
		err = nil
	}
	if err != nil {
		return err
	}
	changed, statements := hosts, []string(nil)
	switch {
	case len(st.Rotation) > 0:
		if len(hosts) > 1 {
			changed = hostsNamed(st.Rotation)
		}
	case own:
		changed, statements, err = s.ownRotation(ctx, a.Name)
	default:
		changed, statements, err = s.rotation(ctx, a.Name, hosts)
	}
	if err != nil {
		return err
	}
	if err := s.change(ctx, statement.Rotation, st.Rotation, statements, a, never); err != nil {
		return err
	}
	left := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return slices.Contains(changed, host) })
	if len(left) == 0 {
		return nil
	}
	why := "they authenticate without a password that the server stores"
	if len(st.Rotation) > 0 {
		why = "the rotation statements do not name them"
	} else if own {
		why = "the connection does not log in through them"
	}
	return driver.Warning(fmt.Sprintf("The user %q also has the hosts %q, which may keep their former credentials, because %s", a.Name, left, why))
}

var afterAt = lazyregexp.New("['\"`}\\w]@['\"`]*([\\w.:%/-]+)")

// hostsNamed returns the hosts of the accounts in statements. An account without one means %.
func hostsNamed(texts []string) (hosts []string) {
	for _, found := range afterAt.FindAllStringSubmatch(strings.Join(driver.Expand(texts), "\n"), -1) {
		hosts = append(hosts, found[1])
	}
	if hosts == nil {
		return []string{"%"}
	}
	return hosts
}

// ownRotation is rotation for the account that is logged in. It needs no access to mysql.user.
func (s *server) ownRotation(ctx context.Context, name string) (changed, statements []string, err error) {
	host, err := s.value(ctx, "SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', -1)")
	if err != nil {
		return nil, nil, err
	}
	if !s.mariaDB {
		return []string{host}, []string{"ALTER USER CURRENT_USER() " + byPassword}, nil
	}
	return s.rotation(ctx, name, []string{host})
}

// rotation returns the hosts that have a password, and the statements that change it.
func (s *server) rotation(ctx context.Context, name string, hosts []string) (changed, statements []string, err error) {
	if len(hosts) == 0 {
		return nil, nil, engine.Reject(fault.New(fault.Precondition, "MySQL: the account does not exist"))
	}
	for _, host := range hosts {
		clause, err := s.passwordClause(ctx, name, host)
		if err != nil {
			return nil, nil, err
		}
		if clause != "" {
			changed, statements = append(changed, host), append(statements, "ALTER USER '{{name}}'@"+quote(host)+" "+clause)
		}
	}
	if changed == nil {
		return nil, nil, engine.Reject(fault.New(fault.Precondition, "MySQL: the authentication plugin of the account has no password to rotate; give the account a password, or set rotation_statements"))
	}
	return changed, statements, nil
}

var passwordPlugins = []string{"mysql_native_password", "mysql_old_password", "caching_sha2_password", "sha256_password", "ed25519", "parsec"}

// MariaDB lists the plugins of an account: IDENTIFIED VIA ed25519 USING '...' OR unix_socket.
const pluginPattern = `(\w+)(?: USING '(?:[^'\\]|\\.|'')*')?`

var (
	onePlugin  = lazyregexp.New(pluginPattern + `(?: OR |$)`)
	allPlugins = lazyregexp.New(` IDENTIFIED VIA (` + pluginPattern + `(?: OR ` + pluginPattern + `)*)`)
)

// passwordClause returns the clause that sets the password of an account and keeps its plugins, or
// "" if they have no password. MariaDB's IDENTIFIED BY would replace them.
func (s *server) passwordClause(ctx context.Context, name, host string) (string, error) {
	if !s.mariaDB {
		plugin, err := s.value(ctx, "SELECT plugin FROM mysql.user WHERE user = ? AND host = ?", name, host)
		if err != nil || !slices.Contains(passwordPlugins, plugin) {
			return "", err
		}
		return byPassword, nil
	}
	definition, err := s.value(ctx, "SHOW CREATE USER "+quote(name)+"@"+quote(host))
	found := allPlugins.FindStringSubmatch(definition)
	if err != nil || found == nil {
		return byPassword, err
	}
	var plugins []string
	hasPassword := false
	for _, plugin := range onePlugin.FindAllStringSubmatch(found[1], -1) {
		text := strings.TrimSuffix(plugin[0], " OR ")
		if slices.Contains(passwordPlugins, plugin[1]) {
			text, hasPassword = plugin[1]+" USING PASSWORD('{{password}}')", true
		}
		plugins = append(plugins, text)
	}
	if !hasPassword {
		return "", nil
	}
	return "IDENTIFIED VIA " + strings.Join(plugins, " OR "), nil
}

// value returns the result of a query with one row and one column.
func (s *server) value(ctx context.Context, query string, args ...any) (value string, err error) {
	err = s.session(ctx, func(c *sql.Conn) error {
		all, err := column(ctx, c, query, args...)
		value = strings.Join(all, "")
		return explainStatement(err, "")
	})
	return value, explain(err, "")
}
