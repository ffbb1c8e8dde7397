//go:build accept && linux

package databases

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// account is what creds/ROLE answers.
type account struct {
	Lease    string `json:"lease_id"`
	Username string `json:"username"`
	Password string `json:"password"`
}

// TestRestoreLeavesAccounts restores an archive into a new cluster that does not know of the last
// leases and revocations, nor of the password that the connection has had since.
func TestRestoreLeavesAccounts(t *testing.T) {
	t.Parallel()
	pg := dbtest.PostgreSQL(t)
	a := harness.Start(t, harness.Options{Profile: harness.Production, Nodes: 1})
	a.Run("", "mount", "enable", "database", "--type", "database")
	a.Run(pg.Password, "write", "database/config/pg", "plugin_name=postgresql-database-plugin", "allowed_roles=*", "username="+pg.User, "password=-", "owner=shop", "environment=prod",
		fmt.Sprintf("connection_url=postgresql://{{username}}:{{password}}@%s/postgres", pg.Address()))
	a.Run("", "write", "database/roles/app", "db_name=pg", "default_ttl=1h")
	take := func(n int) (all []account) {
		for range n {
			var one account
			if err := json.Unmarshal([]byte(a.Run("", "read", "database/creds/app", "-o", "json")), &one); err != nil || one.Username == "" {
				t.Fatal(one, err)
			}
			all = append(all, one)
		}
		return all
	}
	live := take(10)
	monday, archives := filepath.Join(a.Dir, "monday.archive"), filepath.Join(a.Dir, "archives")
	a.Run("", "operator", "snapshot", "save", monday)
	if err := os.Mkdir(archives, 0o700); err != nil {
		t.Fatal(err)
	}
	live = append(live, take(20)...)
	for _, gone := range live[:5] {
		a.Run("", "lease", "revoke", gone.Lease)
	}
	live = live[5:]
	a.Run("", "operator", "snapshot", "schedule", "set", "--every", "24h", "--keep", "9", "--dir", archives)
	a.Run("", "write", "database/rotate-root/pg")
	if _, err := pg.Query(pg.User, pg.Password, "SELECT 1"); err == nil {
		t.Error("the old password of the connection still counts")
	}
	a.Nodes[0].Kill()

	files, err := filepath.Glob(filepath.Join(archives, "*.archive"))
	if err != nil || len(files) < 2 {
		t.Fatalf("the rotation has saved no archive: %v, %v", files, err)
	}
	newest := slices.Max(files)
	b := harness.Start(t, harness.Options{Profile: harness.Production, Nodes: 1})
	b.Run(strings.Join(a.Shares, "\n"), "operator", "snapshot", "restore", monday)
	differences := func() string { return b.Run("", "read", "sys/hold", "-o", "json") }
	if out := differences(); !strings.Contains(out, "pg") {
		t.Errorf("the refused password of the connection is not named: %s", out)
	}
	b.Run(strings.Join(a.Shares, "\n"), "operator", "snapshot", "restore", newest, "--credentials")
	out := differences()
	listed := 0
	for _, one := range live {
		if strings.Contains(out, one.Username) {
			listed++
		}
	}
	if listed != len(live) {
		t.Errorf("%d of %d accounts that no lease covers are listed:\n%s", listed, len(live), out)
	}
	b.Run("", "operator", "confirm", "--yes")
	testwait.Within(t, time.Minute, func() error { // so the connection works
		_, err := b.Try("", "read", "database/creds/app")
		return err
	})
	for _, one := range live {
		if _, err := pg.Query(one.Username, one.Password, "SELECT 1"); err != nil {
			t.Errorf("the account %s, which somebody uses, does not log in any more: %v", one.Username, err)
		}
	}
	harness.Report(t, "no live account dropped, unknown ones listed, and the root credential logs in",
		"after 20 leases, 5 revocations and a new root password, %d of %d live accounts log in, %d are listed, and the connection opens new ones", len(live), len(live), listed)
}
