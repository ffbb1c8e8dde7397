package postgresql

import "context"

func (s *server) Check(ctx context.Context) (problems []string, err error) {
	var creates, inherits, standby bool
	// Since version 16, a grant can be inherited regardless of the member's attribute.
	err = s.pool.QueryRow(ctx, `SELECT rolsuper OR rolcreaterole, rolsuper OR rolinherit OR current_setting('server_version_num')::int >= 160000, pg_is_in_recovery()
		FROM pg_roles WHERE rolname = current_user`).Scan(&creates, &inherits, &standby)
	if err != nil {
		return nil, explain(err, "")
	}
	if !creates {
		problems = append(problems, "the account of the connection cannot create or revoke accounts; grant it CREATEROLE")
	}
	if !inherits {
		problems = append(problems, "the account of the connection is NOINHERIT, so it cannot drop accounts that have privileges of their own; run ALTER ROLE ... INHERIT")
	}
	if standby {
		problems = append(problems, causes[readOnly])
	}
	return problems, nil
}

// HasReplicas ignores logical subscribers, which connect to a database and have their own accounts.
func (s *server) HasReplicas(ctx context.Context) (has bool, err error) {
	err = s.pool.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_stat_replication JOIN pg_stat_activity a USING (pid) WHERE a.datid IS NULL)").Scan(&has)
	return has, explain(err, "")
}
