package mysql

import (
	"context"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// What the connection needs.
const (
	noCreate  = "the account of the connection cannot create or revoke accounts; grant it CREATE USER on *.*"
	noSelect  = "the account of the connection cannot read the hosts of accounts; grant it SELECT on mysql.*"
	noProcess = "the account of the connection cannot see the sessions of revoked accounts; grant it PROCESS on *.*"
	noKill    = "the account of the connection cannot close the sessions of revoked accounts; " +
		"grant it CONNECTION_ADMIN (MariaDB: CONNECTION ADMIN) on *.*, or EXECUTE on mysql.rds_kill"
)

var globalGrant = lazyregexp.New(`^GRANT (.+?) ON \*\.\* TO `)

func (s *server) Check(ctx context.Context) (problems []string, err error) {
	grants, err := column(ctx, s.db, "SHOW GRANTS") // includes the active roles
	if err != nil {
		return nil, explain(err, "")
	}
	var global []string
	for _, grant := range grants {
		if found := globalGrant.FindStringSubmatch(grant); found != nil {
			global = append(global, strings.Split(strings.ReplaceAll(found[1], ", ", ","), ",")...)
		}
	}
	has := func(names ...string) bool {
		return slices.ContainsFunc(global, func(name string) bool { return name == "ALL PRIVILEGES" || slices.Contains(names, name) })
	}
	if !has("CREATE USER") {
		problems = append(problems, noCreate)
	}
	_, unread := s.hosts(ctx, "")
	for _, probe := range []struct {
		err     error
		problem string
	}{{unread, noSelect}, {seesSessions(ctx, s.db), noProcess}} {
		if engine.IsRejected(probe.err) {
			problems = append(problems, probe.problem)
		} else if probe.err != nil {
			return nil, explain(probe.err, "")
		}
	}
	if has("SUPER", "CONNECTION_ADMIN", "CONNECTION ADMIN") {
		return problems, nil
	}
	found, err := column(ctx, s.db, "SELECT 1 FROM information_schema.routines WHERE routine_schema = 'mysql' AND routine_name = 'rds_kill'")
	if len(found) == 0 {
		problems = append(problems, noKill)
	}
	return problems, explain(err, "")
}

func (s *server) HasReplicas(ctx context.Context) (bool, error) {
	found, err := column(ctx, s.db, "SELECT 1 FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%' LIMIT 1")
	return len(found) > 0, explain(err, "")
}
