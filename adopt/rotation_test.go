//go:build linux

package adopt

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/rotator/account"
)

func TestDatabaseStopsBetweenLogins(t *testing.T) {
	pg := dbtest.PostgreSQL(t)
	once, err := net.Listen("unix", pg.Dir+"/.s.PGSQL.1")
	if err != nil {
		t.Fatal(err)
	}
	defer once.Close()
	database, err := net.Dial("unix", fmt.Sprint(pg.Dir, "/.s.PGSQL.", pg.Port))
	if err != nil {
		t.Fatal(err)
	}
	defer database.Close()
	go func() {
		if c, err := once.Accept(); err == nil {
			defer c.Close()
			_ = once.Close()
			go func() { _, _ = io.Copy(database, c) }()
			_, _ = io.Copy(c, database)
		}
	}()
	s := &secret{value: pg.Password, account: &account.Account{Kind: "postgresql", Socket: pg.Dir, Port: "1", User: pg.User}}
	if err := (&Rotation{host: new(Host)}).preflight(t.Context(), s); !strings.Contains(fmt.Sprint(err), "is restarting") {
		t.Error(err)
	}
}
