package dbtest_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

func TestServers(t *testing.T) {
	tests := map[string]struct {
		start       func(testing.TB, ...dbtest.Option) *dbtest.Server
		make, greet string
	}{
		"PostgreSQL": {dbtest.PostgreSQL, `CREATE ROLE app LOGIN PASSWORD 'secret'`, `SELECT 'hello'`},
		"MariaDB":    {dbtest.MariaDB, `CREATE USER app@'%' IDENTIFIED BY 'secret'`, `SELECT 'hello'`},
		"Redis":      {dbtest.Redis, `ACL SETUSER app on >secret +@connection`, `ECHO hello`},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			s := tt.start(t, dbtest.TLS)
			s.Exec(tt.make)
			rows, err := s.Query("app", "secret", tt.greet)
			if err != nil || len(rows) != 1 || rows[0][0] != "hello" {
				t.Fatalf("%v, %v", rows, err)
			}
			if _, err := s.Query("app", "other", tt.greet); err == nil {
				t.Error("any password will do")
			}
			s.Exec(map[bool]string{true: "ACL SAVE", false: "SELECT 1"}[name == "Redis"])
			s.Stop()
			if _, err := s.Query("app", "secret", tt.greet); err == nil {
				t.Error("it runs after Stop")
			}
			s.Start()
			if _, err := s.Query("app", "secret", tt.greet); err != nil {
				t.Errorf("after a new start: %v", err)
			}
		})
	}
}

func TestFreePortsAreReserved(t *testing.T) {
	seen := map[int]bool{}
	for range 800 {
		port := dbtest.FreePort(t)
		if seen[port] {
			t.Fatalf("port %d was chosen twice", port)
		}
		seen[port] = true
	}
}
