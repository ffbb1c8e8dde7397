package mysql

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/engine/database/driver/drivertest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func kind(s *dbtest.Server) *drivertest.Kind {
	return &drivertest.Kind{
		Driver: Driver(), Server: s, Hello: "SELECT 1",
		Locate: func(c *driver.Settings, address string) { c.URL = "{{username}}:{{password}}@tcp(" + address + ")/" },
	}
}

func TestConfigure(t *testing.T) {
	t.Parallel()
	const password = `p@ss:w/r?d#%'\ "` + "é"
	tests := map[string]struct {
		url  string
		tls  bool
		want string // how the connection is secured, or the error
	}{
		"Vault's":        {"{{username}}:{{password}}@tcp(db.example:3306)/", false, "verified"},
		"with a base":    {"{{username}}:{{password}}@tcp(db.example:3306)/app?tls=skip-verify", false, "unverified"},
		"no TLS":         {"{{username}}:{{password}}@tcp(db.example:3306)/?tls=false", false, "plain"},
		"this machine":   {"{{username}}:{{password}}@tcp(127.0.0.1:3306)/", false, "plain"},
		"its authority":  {"{{username}}:{{password}}@tcp(127.0.0.1:3306)/", true, "verified"},
		"a contradicion": {"{{username}}:{{password}}@tcp(db.example:3306)/?tls=false", true, "remove one of them"},
		"files":          {"{{username}}:{{password}}@tcp(db.example:3306)/?allowAllFiles=true", false, "unsupported parameter"},
		"a statement":    {"{{username}}:{{password}}@tcp(db.example:3306)/?sql_log_bin=0", false, "unsupported parameter"},
		"a real URL":     {"mysql://{{username}}:{{password}}@db.example:3306/", false, "must have the form"},
		"nothing":        {"", false, "must have the form"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			s := &driver.Settings{URL: tt.url, Username: "admin", Password: password}
			if tt.tls {
				s.TLS = new(tls.Config)
			}
			c, err := configure(s)
			if err != nil {
				if !strings.Contains(err.Error(), tt.want) {
					t.Error(err)
				}
				return
			}
			got := "plain"
			if c.TLS != nil {
				got = map[bool]string{true: "unverified", false: "verified"}[c.TLS.InsecureSkipVerify]
			}
			if got != tt.want || c.User != "admin" || c.Passwd != password || !strings.HasSuffix(c.Addr, ":3306") {
				t.Errorf("%s, user %q at %s", got, c.User, c.Addr)
			}
		})
	}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	s := dbtest.MariaDB(t, dbtest.TLS, dbtest.With("general-log", "general-log-file=queries"))
	s.Exec("CREATE USER maker@'%' IDENTIFIED BY 'maker'", "GRANT CREATE USER, PROCESS, CONNECTION ADMIN ON *.* TO maker@'%'", "GRANT SELECT ON mysql.* TO maker@'%'",
		"CREATE TABLE test.fruit AS SELECT 'apple' AS name")
	k := kind(s)
	k.Keepers = []string{"maker"}
	k.Names = []string{"v-token-app-x1", `o'Brien "a" \ ` + "`--", strings.Repeat("é", 16)}
	k.Log = func() string {
		log, err := os.ReadFile(filepath.Join(s.Dir, "data", "queries"))
		if err != nil {
			t.Error(err)
		}
		return string(log)
	}
	k.Proof = "IDENTIFIED BY PASSWORD '*"
	k.Alice, k.Certificates = "CREATE USER alice@'%' IDENTIFIED BY 'hers'", true
	k.Nobody, k.Lacks = "CREATE USER nobody@'%' IDENTIFIED BY 'nobody'", "CREATE USER"
	k.Role = &driver.Statements{
		Creation:   []string{"CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT ON test.fruit TO '{{name}}'@'%'; SET ROLE NONE"},
		Revocation: []string{"REVOKE ALL PRIVILEGES, GRANT OPTION FROM '{{username}}'@'%'; DROP USER '{{username}}'@'%'"},
	}
	k.Reads, k.Writes, k.Broken = "SELECT name FROM test.fruit", "DELETE FROM test.fruit", "GRANT SELECT ON test.secret_table TO '{{name}}'@'%'"
	k.Slow, k.Running = []string{"DO SLEEP(600); CREATE USER '{{name}}'@'%'"}, sleeping(600)
	drivertest.Run(t, k)
}

// sleeping finds a statement that waits for some seconds.
func sleeping(seconds int) string {
	return fmt.Sprintf("SELECT id FROM information_schema.processlist WHERE info LIKE '%%DO SLEEP(%d)' AND info NOT LIKE 'SELECT%%'", seconds)
}

func TestServer(t *testing.T) {
	t.Parallel()
	s := dbtest.MariaDB(t)
	k := kind(s)
	t.Run("texts", func(t *testing.T) { texts(t, s) })
	t.Run("what is given up ends", func(t *testing.T) { givenUp(t, k) })
	for want, url := range map[string]string{"database in connection_url does not exist": "x", "does not support TLS": "?tls=true"} {
		c := k.Settings()
		c.URL += url
		if err := k.Try(t, c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", fault.Detail(err), want)
		}
	}
}

// The client only closes its side when a change takes too long.
func givenUp(t *testing.T, k *drivertest.Kind) {
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := k.Open(t, k.Settings()).Create(ctx, &driver.Account{Name: "late"}, &driver.Statements{Creation: []string{"DO SLEEP(500); CREATE USER '{{name}}'@'%'"}}); err == nil {
		t.Error("a slow change has come through")
	}
	testwait.Eventually(t, func() error {
		rows, err := k.Server.Query(k.Server.User, k.Server.Password, sleeping(500))
		if err == nil && len(rows) > 0 {
			err = errors.New("the statement goes on")
		}
		return err
	})
}
