package dbtest

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// PgBouncer starts a pooler in transaction mode for the database "postgres" of a server. It asks
// that server for the passwords of its clients, except for those in a list of USER, PASSWORD, ...
func PgBouncer(t testing.TB, backend *Server, listed ...string) *Server {
	t.Helper()
	program := find(t, "pgbouncer", "pgbouncer", "/usr/sbin/pgbouncer")
	s, _ := newServer(t, nil)
	s.program, s.hello, s.login = program, "SELECT 1", s.loginPostgreSQL
	users := fmt.Sprintf("%q %q\n", s.User, s.Password)
	for pair := range slices.Chunk(listed, 2) {
		users += fmt.Sprintf("%q %q\n", pair[0], pair[1])
	}
	s.write("users", users)
	s.write("pgbouncer.ini", strings.Join([]string{
		"[databases]", fmt.Sprintf("postgres = host=%s port=%d", backend.Host, backend.Port),
		"[pgbouncer]", "listen_addr = " + s.Host, fmt.Sprintf("listen_port = %d", s.Port), "unix_socket_dir =", "pool_mode = transaction", "query_wait_timeout = 10",
		"auth_type = scram-sha-256", "auth_file = " + s.path("users"), "auth_user = " + s.User, "",
	}, "\n"))
	s.args, s.end = []string{s.path("pgbouncer.ini")}, os.Kill
	s.Start()
	return s
}
