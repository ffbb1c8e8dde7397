//go:build accept && linux

package databases

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestDown takes a database away while leases on its accounts end, and brings it back. Meanwhile
// others use another database and static secrets.
func TestDown(t *testing.T) {
	testsize.Alone(t)
	lost, other := dbtest.PostgreSQL(t), dbtest.PostgreSQL(t)
	c := harness.Start(t, harness.Options{Profile: harness.Production})
	k := c.GRPC()
	mountPostgreSQL(t, k, "lost", lost)
	mountPostgreSQL(t, k, "other", other)
	kept, err := credentials(t.Context(), k, "lost/creds/long")
	if err != nil {
		t.Fatal(err)
	}
	window, pairs := 10*time.Second, testsize.Rounds(6, 2)
	if testsize.Short() {
		window = 3 * time.Second
	}
	var ratios [2][]float64
	ended := 0
	for i := range pairs {
		up := neighbours(t, c, k, window)
		for range testsize.Rounds(50, 10) {
			if _, err := credentials(t.Context(), k, "lost/creds/brief"); err != nil {
				t.Fatal(err)
			}
			ended++
		}
		lost.Stop()
		back := func() {}
		if i%2 == 1 { // it takes connections and answers nothing
			back = hang(t, lost.Address())
		}
		down := neighbours(t, c, k, window)
		for which := range ratios {
			ratios[which] = append(ratios[which], down[which].Seconds()/up[which].Seconds())
		}
		t.Logf("p50 of static secrets and of accounts: %v, and while it was down %v", up, down)
		back()
		if i == pairs-1 && !testsize.Short() && !alarmed(t, c, 3*time.Minute) {
			t.Error("no alarm says within 3 minutes that accounts cannot be revoked")
		}
		lost.Start()
	}
	began := time.Now()
	testwait.Within(t, 3*time.Minute, func() error {
		rows, err := lost.Query(lost.User, lost.Password, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'")
		if err == nil && (len(rows) != 1 || rows[0][0] != kept.Username) {
			err = fmt.Errorf("%d accounts are there, and one has a lease", len(rows))
		}
		return err
	})
	finished := time.Since(began)
	testwait.Eventually(t, func() error {
		if alarmed(t, c, 0) {
			return errors.New("there is an alarm, and nothing is left to do")
		}
		return nil
	})
	if _, err := lost.Query(kept.Username, kept.Password, "SELECT 1"); err != nil {
		t.Errorf("an account with a lease does not log in: %v", err)
	}
	harness.Figure(t, fmt.Sprintf("%d leases expire while their database is down or hangs; the median ratio of p50 latencies over %d pairs of windows of %v", ended, pairs, window),
		"1.2 times", "static secrets take %.2f times as long and another database %.2f times; all accounts are gone %.1f s after the database returns",
		median(ratios[0]), median(ratios[1]), finished.Seconds())
}

func median(all []float64) float64 {
	slices.Sort(all)
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

func mountPostgreSQL(t *testing.T, k harness.Caller, mount string, pg *dbtest.Server) {
	t.Helper()
	k.Must(t, "write", "sys/mounts/"+mount, map[string]string{"type": "database"})
	k.Must(t, "write", mount+"/config/pg", map[string]any{
		"plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "owner": "shop", "environment": "prod", "username": pg.User, "password": pg.Password,
		"connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres", pg.Address()),
	})
	k.Must(t, "write", mount+"/roles/brief", map[string]any{"db_name": "pg", "default_ttl": "2s"})
	k.Must(t, "write", mount+"/roles/long", map[string]any{"db_name": "pg", "default_ttl": "1h"})
}

// neighbours uses the other mounts for a while, and returns how long half of the calls took at
// most: those for static secrets, and those for accounts of another database.
func neighbours(t *testing.T, c *harness.Cluster, k harness.Caller, window time.Duration) (half [2]time.Duration) {
	t.Helper()
	var group sync.WaitGroup
	for i, call := range []func(ctx context.Context, worker int) error{
		func(ctx context.Context, worker int) error {
			_, err := k.SDK.KV("secret").Put(ctx, fmt.Sprint("app/", worker), client.Object(map[string]any{"n": fmt.Sprint(worker)}), client.SetClass(client.Variables), client.SetOwner("shop"), client.SetEnvironment("prod"))
			return err
		},
		func(ctx context.Context, _ int) error {
			a, err := credentials(ctx, k, "other/creds/long")
			if err == nil {
				_, err = k.Try(ctx, "write", "sys/leases/revoke", map[string]string{"lease_id": a.Lease})
			}
			return err
		},
	} {
		group.Go(func() { half[i] = load.Measure(t, nil, 2, window, call).P50 })
	}
	group.Wait()
	return half
}

// hang takes connections in place of a server, and answers nothing.
func hang(t *testing.T, address string) (end func()) {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan []net.Conn)
	go func() {
		var all []net.Conn
		for {
			c, err := l.Accept()
			if err != nil {
				done <- all
				return
			}
			all = append(all, c)
		}
	}()
	return func() {
		_ = l.Close()
		for _, c := range <-done {
			_ = c.Close()
		}
	}
}

// alarmed waits for the alarm that accounts cannot be taken back.
func alarmed(t *testing.T, c *harness.Cluster, limit time.Duration) bool {
	t.Helper()
	for end := time.Now().Add(limit); ; time.Sleep(time.Second) {
		if strings.Contains(c.Run("", "status", "-o", "json"), "changes outside of the cluster") {
			return true
		}
		if time.Now().After(end) {
			return false
		}
	}
}
