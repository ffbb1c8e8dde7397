//go:build linux

package clienttest_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type input = map[string]any

// A compromised static role was not rotated without a policy, and its sessions stayed open.
func TestACompromisedAccountLosesItsPasswordAndSessions(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) (server *dbtest.Server, config input, probe string){
		"postgresql": func(t *testing.T) (*dbtest.Server, input, string) {
			s := dbtest.PostgreSQL(t)
			s.Exec("CREATE ROLE manager LOGIN CREATEROLE PASSWORD $$"+s.Password+"$$", "CREATE ROLE app LOGIN")
			t.Cleanup(func() {
				if rows, err := s.Query(s.User, s.Password, "SELECT 1 FROM pg_auth_members WHERE roleid = 'app'::regrole"); err != nil || len(rows) > 0 {
					t.Errorf("the administrator is still a member of the account: %v", err)
				}
			})
			return s, input{"username": "manager", "connection_url": "postgresql://{{username}}:{{password}}@" + s.Address() + "/postgres?sslmode=disable"}, "SELECT 1"
		},
		"mariadb": func(t *testing.T) (*dbtest.Server, input, string) {
			s := dbtest.MariaDB(t)
			s.Exec("CREATE USER app@'%'")
			return s, input{"username": s.User, "connection_url": "{{username}}:{{password}}@tcp(" + s.Address() + ")/"}, "SELECT 1"
		},
		"redis": func(t *testing.T) (*dbtest.Server, input, string) {
			s := dbtest.Redis(t)
			s.Exec("ACL SETUSER app on +@connection")
			return s, input{"username": s.User, "host": s.Host, "port": s.Port}, "CLIENT ID"
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, config, probe := start(t)
			c, ctx := clienttest.New(t), t.Context()
			call := func(path string, in input) {
				t.Helper()
				if _, err := c.Call(ctx, "write", path, in); err != nil {
					t.Fatal(path, ": ", err)
				}
			}
			config["plugin_name"], config["password"], config["allowed_roles"], config["owner"] = name, server.Password, "*", "shop"
			call("sys/mounts/database", input{"type": "database"})
			call("sys/labels/database", input{"environment": "prod"})
			call("database/config/shop", config)
			call("database/static-roles/app", input{"db_name": "shop", "username": "app", "rotation_period": "24h", "sensitivity": "high"})
			leaked := staticPassword(t, c)
			session, err := server.Login("app", leaked)
			if err != nil {
				t.Fatal(err)
			}
			defer session.Close()
			before, err := session.Query(probe)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := c.Rotation().Rotate(ctx, "database/static-roles/app", &conclavev1.RotateRequest{Compromised: true}); err != nil {
				t.Fatal(err)
			}
			testwait.Eventually(t, func() error {
				why, err := c.Rotation().Why(ctx, "database/static-roles/app")
				if err == nil && (why.State.Step != "" || why.State.Compromised != nil || why.State.Planned == nil) {
					err = fmt.Errorf("not rotated yet: %v", why.State)
				}
				return err
			})
			if after, err := session.Query(probe); err == nil && fmt.Sprint(after) == fmt.Sprint(before) {
				t.Error("the session of the leaked password is still open")
			}
			if _, err := server.Query("app", leaked, probe); err == nil {
				t.Error("the leaked password still logs in")
			}
			if _, err := server.Query("app", staticPassword(t, c), probe); err != nil {
				t.Errorf("the new password: %v", err)
			}
			if name == "postgresql" {
				checkInheritance(t, c, call)
			}
		})
	}
}

func checkInheritance(t *testing.T, c *client.Client, call func(string, input)) {
	call("database/roles/reader", input{"db_name": "shop", "owner": "reports"})
	if _, err := c.Call(t.Context(), "read", "database/creds/reader", nil); err != nil {
		t.Fatal(err)
	}
	all, err := c.Inventory(t.Context(), &conclavev1.InventoryRequest{Environment: "prod"})
	var got []string
	for _, e := range all.GetCredentials() {
		got = append(got, fmt.Sprint(e.Kind, " ", e.Owner, " ", e.Parent, " ", e.Inherited))
	}
	const want = "connection shop  [environment]; dynamic-account reports database/roles/reader [owner environment]; static-account shop database/config/shop [owner environment]"
	if err != nil || strings.Join(got, "; ") != want {
		t.Errorf("got %q, %v", got, err)
	}
}

func staticPassword(t *testing.T, c *client.Client) string {
	t.Helper()
	var out struct{ Password string }
	text, err := c.Call(t.Context(), "read", "database/static-creds/app", nil)
	if err = errors.Join(err, json.Unmarshal(text, &out)); err != nil {
		t.Fatal(err)
	}
	return out.Password
}

// The CPU time of an idle cluster of three nodes in this process, first empty and then with secrets
// under policies. Each window is as long as the runtime's pause between two forced garbage
// collections, so each has one.
// The target is a ratio of 1.2.
func BenchmarkIdleUnderPolicies(b *testing.B) {
	secrets, window := testsize.Rounds(100_000, 2000), time.Duration(testsize.Rounds(125, 5))*time.Second
	c := clienttest.Connect(b, clienttest.Start(b, 3).Config)
	used := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	idle := func() float64 {
		sleep.For(b.Context(), 40*time.Second) // the job reads every secret once, within 20 seconds of a new policy
		debug.FreeOSMemory()
		before := used()
		sleep.For(b.Context(), window)
		return 100 * (used() - before).Seconds() / window.Seconds()
	}
	empty := idle()
	for from := 0; from < secrets; from += 250 {
		var batch client.Batch
		for i := range 250 {
			batch.Put(fmt.Sprintf("%d/%d", from, i), client.Object(input{"password": fmt.Sprint(from + i)}), client.SetClass("password"))
		}
		if _, err := c.KV("secret").BatchWrite(b.Context(), &batch); err != nil {
			b.Fatal(err)
		}
	}
	if err := c.Rotation().WritePolicy(b.Context(), &conclavev1.RotationPolicy{Name: "all", MaxAgeSeconds: 90 * 86400, Rotator: "generate"}); err != nil {
		b.Fatal(err)
	}
	full := idle()
	b.ReportMetric(empty, "percent-empty")
	b.ReportMetric(full, "percent-full")
	b.ReportMetric(full/empty, "ratio")
}
