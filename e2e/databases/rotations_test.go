//go:build accept && linux

package databases

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// rotationPeriod is that of the static roles, in seconds.
const rotationPeriod = 10

// passwords are those that a static role has had, with the time of each rotation.
type passwords struct {
	last  string
	times []time.Time
}

// TestRotationsWhileLeadersChange has many passwords rotated while the leader changes all the time
// and its clock jumps.
func TestRotationsWhileLeadersChange(t *testing.T) {
	testsize.Alone(t)
	pg := dbtest.PostgreSQL(t)
	c := harness.Start(t, harness.Options{Profile: harness.Production, Build: harness.Build{Instrumented: true}})
	k := &kept{t: t, Cluster: c, db: product{server: pg, may: "SELECT 1"}, api: c.GRPC(), ended: map[*account]bool{}}
	k.must("write", "sys/mounts/database", map[string]any{"type": "database"})
	k.must("write", "database/config/pg", map[string]any{
		"plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "owner": "shop", "environment": "prod", "username": pg.User, "password": pg.Password,
		"connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable", pg.Address()),
	})
	names := make([]string, testsize.Rounds(50, 10))
	for i := range names {
		names[i] = fmt.Sprintf("static%d", i)
		pg.Exec("CREATE ROLE " + names[i] + " LOGIN")
		k.must("write", "database/static-roles/"+names[i], map[string]any{"db_name": "pg", "username": names[i], "rotation_period": rotationPeriod})
	}
	logins := k.watch(t, names[:3]...)
	all := map[string]*passwords{}
	changes, began := 0, time.Now()
	for end := began.Add(time.Duration(testsize.Rounds(300, 24)) * time.Second); time.Now().Before(end); changes++ {
		leader := k.Leader()
		if changes%5 == 4 { // a clock that jumps
			leader.SetClock([]time.Duration{time.Hour, -time.Hour}[changes/5%2])
		}
		_ = k.call("write", "sys/step-down", nil) // who leads meanwhile is asked again
		k.look(names, all)
		leader.SetClock(0)
		sleep.For(t.Context(), 2*time.Second)
	}
	took := time.Since(began)
	testwait.Eventually(t, func() error {
		k.look(names, all)
		for _, name := range names {
			if all[name] == nil || len(all[name].times) < 2 {
				return fmt.Errorf("%s was not rotated", name)
			}
		}
		return nil
	})
	rotations := 0
	for name, p := range all {
		rotations += len(p.times)
		for i := 1; i < len(p.times); i++ {
			if apart := p.times[i].Sub(p.times[i-1]); apart < (rotationPeriod-3)*time.Second {
				t.Errorf("%s was rotated twice within %v", name, apart)
			}
		}
	}
	if least := len(names) * int(took.Seconds()/rotationPeriod/2); rotations < least && !testsize.Short() {
		t.Errorf("there were %d rotations in %v, and at least %d were due", rotations, took, least)
	}
	harness.Report(t, "one new password for each due time, and nobody is locked out", "%d rotations of %d static roles while the leader changed %d times, with clocks that jump by an hour; %d logins with a password that the cluster told succeeded",
		rotations, len(names), changes, logins())
}

// look notes the passwords that are new.
func (k *kept) look(names []string, all map[string]*passwords) {
	var mu sync.Mutex
	var group sync.WaitGroup
	for chunk := range slices.Chunk(names, 10) {
		group.Go(func() {
			for _, name := range chunk {
				k.lookAt(name, all, &mu)
			}
		})
	}
	group.Wait()
}

func (k *kept) lookAt(name string, all map[string]*passwords, mu *sync.Mutex) {
	var now struct {
		Password string
		Rotated  time.Time `json:"last_vault_rotation"`
	}
	if _, err := k.api.Try(k.t.Context(), "read", "database/static-creds/"+name, nil, &now); err != nil {
		return
	}
	mu.Lock()
	defer mu.Unlock()
	if all[name] == nil {
		all[name] = new(passwords)
	}
	if p := all[name]; p.last != now.Password {
		p.last, p.times = now.Password, append(p.times, now.Rotated)
	}
}
