//go:build accept && linux

package leases

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestDatabaseLeases follows leases and rotations on real servers that fail or reject changes.
func TestDatabaseLeases(t *testing.T) {
	testsize.Alone(t)
	s := &servers{cluster: harness.Start(t, harness.Options{Profile: harness.Production, Nodes: 1}), pg: dbtest.PostgreSQL(t), maria: dbtest.MariaDB(t), redis: dbtest.Redis(t)}
	s.Caller, s.web = s.cluster.GRPC(), s.cluster.HTTP(s.cluster.Nodes[0])
	for name, test := range map[string]func(*mount){
		"outage": outage, "hot-loop": hotLoop, "revoked-but-there": revokedButThere, "bad-statement": badStatement, "ended": endedLease,
		"changed-role": changedRole, "rejected-rotation": rejectedRotation, "removed-mount": removedMount,
	} {
		t.Run(name, func(t *testing.T) {
			testsize.Alone(t)
			m := &mount{t, s, name}
			m.Must(m, "write", "sys/mounts/"+name, fields{"type": "database"})
			test(m)
		})
	}
}

// One of three connections is down under load. Failures were counted by mount, so the other two
// waited too, and the failing one was not retried for half an hour.
func outage(m *mount) {
	l := newLink(m.T, m.pg.Address())
	m.connect("away", "1h", postgres(l.Addr().String(), m.pg.User, m.pg.Password))
	m.connect("maria", "1h", mariadb(m.maria, m.maria.User, m.maria.Password))
	m.connect("redis", "1h", redis(m.redis, m.redis.User, m.redis.Password))
	var stranded []*account
	for range testsize.Rounds(40, 8) {
		stranded = append(stranded, m.open("away", m.pg))
	}
	l.set(true)
	ctx, cancel := context.WithTimeout(m.Context(), time.Duration(testsize.Rounds(120, 6))*time.Second)
	defer cancel()
	var load sync.WaitGroup
	defer load.Wait()
	for _, a := range stranded {
		load.Go(func() {
			_, _ = m.Try(m.Context(), "write", "sys/leases/renew", fields{"lease_id": a.lease, "increment": 1})
			for sleep.For(ctx, time.Second) {
				if _, err := m.credentials(ctx, "creds/away"); err == nil {
					m.Error("a server that is down issues an account")
				}
			}
		})
	}
	var latest time.Duration
	for ctx.Err() == nil {
		healthy := []*account{m.open("maria", m.maria), m.open("redis", m.redis)}
		for _, a := range healthy {
			m.shorten(a)
		}
		for _, a := range healthy {
			testwait.Eventually(m, func() error { return m.gone(a) })
			latest = max(latest, time.Since(a.expires))
		}
	}
	load.Wait()
	if latest > testsize.Deadline(m, 5*time.Second) {
		m.Errorf("an account on a healthy server outlived its lease by %v", latest)
	}
	attempts, returned := l.set(false), time.Now()
	for i := 20; i < len(attempts); i++ {
		if span := attempts[i].Sub(attempts[i-20]); span < time.Minute {
			m.Fatalf("21 logins to the failing server within %v", span)
		}
	}
	m.awaitNoLeases(testsize.Deadline(m, time.Minute))
	took := time.Since(returned)
	for _, a := range stranded {
		if err := m.gone(a); err != nil {
			m.Error(err)
		}
	}
	harness.Figure(m, fmt.Sprintf("one of three connections is down for %d s under load", testsize.Rounds(120, 6)), "5 s, 20 attempts a minute, 60 s",
		"other accounts are at most %.1f s late; the failing server gets %d attempts; its accounts are gone %.1f s after it returns", latest.Seconds(), len(attempts), took.Seconds())
}

// One failing revocation was retried without a pause, each time with a commit and a login.
func hotLoop(m *mount) {
	m.pg.Exec("CREATE ROLE looper SUPERUSER LOGIN PASSWORD 'first'")
	m.connect("pg", "1h", postgres(m.pg.Address(), "looper", "first"))
	a := m.open("pg", m.pg)
	m.pg.Exec("ALTER ROLE looper PASSWORD 'second'", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'looper'")
	began := time.Now()
	if _, err := m.Try(m.Context(), "write", "sys/leases/revoke", fields{"lease_id": a.lease}); err == nil {
		m.Error("the revocation succeeds without a login")
	}
	sleep.For(m.Context(), time.Duration(testsize.Rounds(60, 5))*time.Second)
	logins := strings.Count(m.pg.Log(), `password authentication failed for user "looper"`)
	if took := time.Since(began); logins == 0 || logins > 6+int(took/(3*time.Second)) {
		m.Errorf("%d failed logins in %v", logins, took)
	}
	m.pg.Exec("ALTER ROLE looper PASSWORD 'first'")
	m.awaitNoLeases(time.Minute)
	if err := m.gone(a); err != nil {
		m.Error(err)
	}
}

// While the cluster was locked out of a server, the commands said that no lease was left.
func revokedButThere(m *mount) {
	m.redis.Exec("ACL SETUSER keeper on >first ~* &* +@all")
	m.connect("cache", "1h", redis(m.redis, "keeper", "first"))
	a := m.open("cache", m.redis)
	m.redis.Exec("ACL SETUSER keeper off", "CLIENT KILL USER keeper")
	for _, args := range [][]string{{"--prefix", m.path}, {"--prefix", m.path}, {a.lease}} {
		if out, err := m.cluster.Try("", append([]string{"lease", "revoke", "--yes"}, args...)...); err == nil || out != "" || !strings.Contains(err.Error(), "may still work") {
			m.Errorf("%v prints %q: %v", args, out, err)
		}
	}
	if out := m.cluster.Run("", "lease", "list", m.path); out != a.lease+"\n" || !strings.Contains(m.cluster.Output.String(), a.lease+" is ending: ") {
		m.Errorf("the list is %q", out)
	}
	if out := m.cluster.Run("", "read", "sys/leases", "-o", "json"); !strings.Contains(out, a.lease) {
		m.Errorf("sys/leases: %s", out)
	}
	if m.gone(a) == nil {
		m.Fatal("the account is gone although the cluster is locked out")
	}
	m.redis.Exec("ACL SETUSER keeper on")
	m.awaitNoLeases(time.Minute)
	if err := m.gone(a); err != nil {
		m.Error(err)
	}
}

// A revocation whose statements failed was a success over HTTP.
func badStatement(m *mount) {
	m.connect("pg", "1h", postgres(m.pg.Address(), m.pg.User, m.pg.Password))
	m.Must(m, "write", m.path+"/roles/pg", fields{"revocation_statements": `SELECT later(); DROP ROLE "{{name}}"`})
	a := m.open("pg", m.pg)
	m.putFails("sys/leases/revoke-prefix/"+m.path+"/creds/pg", fields{"sync": true}, "the lease is ending")
	m.putFails("sys/leases/revoke", fields{"lease_id": a.lease, "sync": true}, "keeps trying")
	m.Must(m, "write", m.path+"/roles/other", fields{"db_name": "pg"})
	other := m.open("other", m.pg)
	m.Must(m, "write", "sys/leases/revoke", fields{"lease_id": other.lease})
	m.pg.Exec("CREATE FUNCTION later() RETURNS int LANGUAGE sql AS 'SELECT 1'")
	m.awaitNoLeases(time.Minute)
	if err := errors.Join(m.gone(a), m.gone(other)); err != nil {
		m.Error(err)
	}
}

// hvac repeats the prefix in the body, and Spring Vault requests new credentials only after a 400.
func endedLease(m *mount) {
	m.connect("pg", "1h", postgres(m.pg.Address(), m.pg.User, m.pg.Password))
	a, prefix := m.open("pg", m.pg), m.path+"/creds/pg"
	for _, path := range []string{"sys/leases/revoke-prefix/", "sys/revoke-prefix/", "sys/leases/revoke-force/"} {
		m.putFails(path+prefix, fields{"prefix": m.path}, "differ")
		m.web.Must(m, "PUT", path+prefix, fields{"prefix": prefix})
	}
	for _, path := range []string{"sys/leases/renew", "sys/leases/renew/" + a.lease, "sys/renew", "sys/renew/" + a.lease, "sys/leases/lookup"} {
		m.putFails(path, fields{"lease_id": a.lease}, "lease not found")
	}
	if _, err := m.Try(m.Context(), "write", "sys/leases/renew", fields{"lease_id": a.lease}); !errors.Is(err, client.ErrNotFound) {
		m.Errorf("over gRPC: %v", err)
	}
	if err := m.gone(a); err != nil {
		m.Error(err)
	}
}

// A lease was renewed for weeks after its role was shortened or deleted.
func changedRole(m *mount) {
	m.connect("pg", "1h", postgres(m.pg.Address(), m.pg.User, m.pg.Password))
	a := m.open("pg", m.pg)
	m.Must(m, "write", m.path+"/roles/pg", fields{"default_ttl": "1m", "max_ttl": "30m"})
	for increment, most := range map[string]int{"700h": 1800, "0": 60} {
		renewed := m.web.Must(m, "PUT", "sys/leases/renew", fields{"lease_id": a.lease, "increment": increment})
		if renewed.LeaseSeconds == 0 || renewed.LeaseSeconds > most {
			m.Errorf("a renewal by %s: %s", increment, renewed.Body)
		}
	}
	m.Must(m, "delete", m.path+"/roles/pg", nil)
	m.putFails("sys/leases/renew", fields{"lease_id": a.lease}, "was deleted")
	m.Must(m, "write", "sys/leases/revoke", fields{"lease_id": a.lease})
	if err := m.gone(a); err != nil {
		m.Error(err)
	}
}

// A password that the server rejected was tried forever, and no later rotation could replace it.
func rejectedRotation(m *mount) {
	maria := dbtest.MariaDB(m) // the password check applies to the whole server
	maria.Exec("CREATE USER app@'%' IDENTIFIED BY 'old-Password-1'", "CREATE USER keeper@'%' IDENTIFIED BY 'first'", "GRANT ALL ON *.* TO keeper@'%' WITH GRANT OPTION",
		"INSTALL SONAME 'simple_password_check'", "SET GLOBAL simple_password_check_minimal_length = 32")
	const how = "SET PASSWORD FOR '{{name}}'@'%' = PASSWORD('{{password}}')"
	config := mariadb(maria, "keeper", "first")
	config["root_rotation_statements"] = how
	m.connect("shop", "1h", config)
	role := fields{"db_name": "shop", "username": "app", "rotation_period": "24h", "rotation_statements": how}
	rejected := func(path string, input fields) {
		m.Helper()
		if _, err := m.Try(m.Context(), "write", m.path+"/"+path, input); !errors.Is(err, client.ErrPrecondition) {
			m.Fatalf("%s: %v", path, err)
		}
	}
	rejected("static-roles/app", role)
	if _, err := m.credentials(m.Context(), "static-creds/app"); !errors.Is(err, client.ErrNotFound) || !m.logsIn(maria, "app", "old-Password-1") {
		m.Errorf("the role of a rejected first rotation: %v", err)
	}
	rejected("rotate-root/shop", fields{"without_backup": true})

	policy := "length = 40\n"
	for _, charset := range []string{"abcdefghijk", "ABCDEFGHIJK", "0123456789", "-"} {
		policy += fmt.Sprintf("rule \"charset\" {\n charset = %q\n min-chars = 2\n}\n", charset)
	}
	m.Must(m, "write", "sys/policies/password/long", fields{"policy": policy})
	m.Must(m, "write", m.path+"/config/shop", fields{"password_policy": "long"})
	m.Must(m, "write", m.path+"/static-roles/app", role)
	m.Must(m, "write", m.path+"/rotate-root/shop", fields{"without_backup": true})

	maria.Exec("SET GLOBAL simple_password_check_minimal_length = 64")
	rejected("rotate-role/app", nil)
	var a account
	out, err := m.Try(m.Context(), "read", m.path+"/static-creds/app", nil, &a)
	if err != nil || strings.Contains(string(out.Data), `"pending"`) || !m.logsIn(maria, a.Username, a.Password) {
		m.Errorf("after a rejected rotation, the role has a pending password or none that works: %v", err)
	}
}

// A failed rotation was made after its mount was removed, with a password that nobody could read.
func removedMount(m *mount) {
	m.pg.Exec("CREATE ROLE app LOGIN PASSWORD 'old'")
	l := newLink(m.T, m.pg.Address())
	m.connect("pg", "1h", postgres(l.Addr().String(), m.pg.User, m.pg.Password))
	m.Must(m, "write", m.path+"/static-roles/app", fields{"db_name": "pg", "username": "app", "rotation_period": "24h", "skip_import_rotation": true})
	l.set(true)
	ctx, cancel := context.WithCancel(m.Context())
	var rotating sync.WaitGroup
	rotating.Go(func() { _, _ = m.Try(ctx, "write", m.path+"/rotate-role/app", nil) })
	await := func(listed bool) {
		m.Helper()
		testwait.Eventually(m, func() error {
			out, err := m.Try(m.Context(), "read", "sys/leases", nil)
			if err == nil && strings.Contains(string(out.Data), `"`+m.path+`"`) != listed {
				err = fmt.Errorf("sys/leases: %s", out.Data)
			}
			return err
		})
	}
	defer rotating.Wait()
	defer cancel()
	await(true)
	m.Must(m, "delete", "sys/mounts/"+m.path, nil)
	await(false)
	if l.set(false); !m.logsIn(m.pg, "app", "old") {
		m.Error("the password was changed")
	}
}
