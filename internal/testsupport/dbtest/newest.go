package dbtest

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"
)

// These servers are for tests at full size only.

// CondaProgram returns a program of a conda-forge package, or skips the test. It is not searched in
// PATH, where it would replace Debian's, and the user nobody must be able to run it.
func CondaProgram(t testing.TB, environment, pkg, name string) string {
	t.Helper()
	prefix := filepath.Join(cmp.Or(os.Getenv("CONCLAVE_TEST_SERVERS"), "/opt/conclave"), environment)
	path := filepath.Join(prefix, "bin", name)
	if _, err := os.Stat(path); err != nil {
		t.Skipf("needs %s (conda-forge package %s, installed in %s)", name, pkg, prefix)
	}
	return path
}

// NewestPostgreSQL is PostgreSQL with conda-forge's build.
func NewestPostgreSQL(t testing.TB, opts ...Option) *Server {
	t.Helper()
	return startPostgreSQL(t, CondaProgram(t, "postgresql", "postgresql", "postgres"), opts)
}

// MySQL starts conda-forge's MySQL with the empty database "test". It has no TLS.
func MySQL(t testing.TB) *Server {
	t.Helper()
	program := CondaProgram(t, "mysql", "mysql-server", "mysqld")
	s, _ := newServer(t, nil)
	s.program, s.hello, s.login = program, "SELECT 1", s.loginMySQL
	s.run(program, "--no-defaults", "--initialize-insecure", "--datadir="+s.path("data"))
	s.args = append(s.mysqlArguments(), "--mysqlx=off", "--performance-schema=off", "--skip-log-bin")
	s.Start()
	return s
}
