//go:build accept && linux

package databases

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// strike is what happens to the leader at a step of a change. The steps of core/credential/intent
// are marks in the code; those of the database are packets between the two.
type strike struct{ change, step, how string }

func (s strike) String() string {
	return fmt.Sprintf("%s of the leader at %q of %s", s.how, s.step, s.change)
}

func (s strike) onWire() bool {
	return s.step == "request" || s.step == "lost request" || s.step == "answer"
}

var allChanges = []string{"create", "rotate", "renew", "alternate", "revoke", "root", "due"}

// effects are the kinds of the intents of changes.
var effects = map[string]string{
	"create": "create", "renew": "renew", "revoke": "drop", "rotate": "set-password", "alternate": "set-password", "due": "set-password", "root": "set-root",
	"policy": "set-password",
}

// strikes are all of them, those of one change far apart: its next one waits for the last. A short
// run has each step once, with the changes in turn.
func strikes(changes ...string) (all []strike) {
	for i, step := range []strike{
		{step: "begun", how: "kill"},
		{step: "saved", how: "kill"},
		{step: "prepared", how: "kill"},
		{step: "request", how: "kill"},
		{step: "lost request", how: "kill"},
		{step: "answer", how: "kill"},
		{step: "set", how: "kill"},
		{step: "changed", how: "kill"},
		{step: "confirmed", how: "kill"},
		{step: "prepared", how: "pause"},
		{step: "request", how: "pause"},
		{step: "changed", how: "pause"},
	} {
		rootOnly := step.step == "saved" || step.step == "set"
		for j, change := range changes {
			if rootOnly && change != "root" || !rootOnly && testsize.Short() && j != i%len(changes) {
				continue
			}
			step.change = change
			all = append(all, step)
		}
	}
	return all
}

// kept is a cluster whose leader has bad luck, and its database.
type kept struct {
	t *testing.T
	*harness.Cluster
	db    product
	wire  *wire
	api   harness.Caller
	order string // the file that strikes are written to
	given []*account
	ended map[*account]bool
	// revoking is the account whose revocation has failed in this round.
	revoking *account
}

func (k *kept) call(verb, path string, input any, output ...any) error {
	_, err := k.api.Within(20*time.Second).Try(k.t.Context(), verb, path, input, output...)
	return err
}

func (k *kept) must(verb, path string, input any) {
	k.t.Helper()
	testwait.Within(k.t, time.Minute, func() error { return k.call(verb, path, input) })
}

func newKept(t *testing.T) *kept {
	pg := dbtest.PostgreSQL(t)
	pg.Exec("CREATE ROLE web LOGIN", "CREATE ROLE blue LOGIN", "CREATE ROLE green LOGIN", "CREATE ROLE timed LOGIN",
		"CREATE ROLE judge LOGIN PASSWORD 'judge'") // who looks, as the password of the administrator changes
	w := newWire(t, &wire{to: pg.Address()})
	return keep(t, product{server: pg, may: "SELECT 1", accounts: "SELECT rolname FROM pg_roles", config: map[string]any{
		"plugin_name": "postgresql-database-plugin", "connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable", w.address()),
	}}, w)
}

func keep(t *testing.T, db product, w *wire) *kept {
	order := filepath.Join(t.TempDir(), "strike")
	c := harness.Start(t, harness.Options{Profile: harness.Production, Build: harness.Build{Instrumented: true}, Env: []string{"CONCLAVE_STRIKE=" + order}})
	k := &kept{t: t, Cluster: c, db: db, wire: w, api: c.GRPC(), order: order, ended: map[*account]bool{}}
	archives := filepath.Join(c.Dir, "archives")
	if err := os.Mkdir(archives, 0o700); err != nil {
		t.Fatal(err)
	}
	k.must("write", "sys/snapshots/schedule", map[string]any{"interval_seconds": "24h", "keep": 3, "directory": archives})
	k.must("write", "sys/mounts/database", map[string]any{"type": "database"})
	k.must("write", "database/config/db", db.connection())
	k.must("write", "database/roles/app", map[string]any{"db_name": "db", "default_ttl": "1h", "creation_statements": db.creation})
	k.must("write", "database/static-roles/web", map[string]any{"db_name": "db", "username": "web", "rotation_period": "24h"})
	k.must("write", "database/static-roles/pair", map[string]any{"db_name": "db", "username": "blue", "alternate_username": "green", "rotation_period": "24h"})
	k.must("write", "database/static-roles/timed", map[string]any{"db_name": "db", "username": "timed", "rotation_period": "24h"})
	return k
}

// create keeps what it gets, which is the caller's from then on.
func (k *kept) create() error {
	a, err := credentials(k.t.Context(), k.api.Within(20*time.Second), "database/creds/app")
	if err == nil {
		k.given = append(k.given, &a)
	}
	return err
}

// live is an account that nobody has given back.
func (k *kept) live() *account {
	for _, a := range slices.Backward(k.given) {
		if !k.ended[a] {
			return a
		}
	}
	testwait.Within(k.t, time.Minute, k.create)
	return k.given[len(k.given)-1]
}

// change makes a change, which fails if its leader does.
func (k *kept) change(what string) error {
	switch what {
	case "create":
		return k.create()
	case "renew":
		return k.call("write", "sys/leases/renew", map[string]any{"lease_id": k.live().Lease})
	case "revoke":
		// A request that fails before the strike may have had no effect, so round repeats it for
		// the same account. Once the strike has come, the revocation is committed whatever the
		// caller hears.
		if k.revoking == nil {
			k.revoking = k.live()
			k.ended[k.revoking] = true
		}
		err := k.call("write", "sys/leases/revoke", map[string]any{"lease_id": k.revoking.Lease})
		if err == nil {
			k.revoking = nil
		}
		return err
	case "rotate":
		return k.call("write", "database/rotate-role/web", nil)
	case "alternate":
		return k.call("write", "database/rotate-role/pair", nil)
	case "policy":
		return k.call("write", "sys/rotation/rotate/database/static-roles/web", nil)
	case "due":
		return k.call("write", "database/static-roles/timed", map[string]any{"rotation_period": 5})
	}
	return k.call("write", "database/rotate-root/db", nil)
}

// round lets a strike happen in a change, and waits until the cluster is whole again.
func (k *kept) round(s strike) {
	began := time.Now()
	k.live()
	leader := k.Leader()
	struck := make(chan struct{})
	hit := func() {
		if s.how == "pause" {
			leader.Pause()
		} else {
			leader.Kill()
		}
	}
	if s.onWire() {
		k.wire.arm(s.step, func() { hit(); close(struck) })
	} else {
		if err := os.WriteFile(k.order+".new", fmt.Appendf(nil, "%s %s %s", s.step, effects[s.change], s.how), 0o600); err != nil {
			k.t.Fatal(err)
		}
		if err := os.Rename(k.order+".new", k.order); err != nil {
			k.t.Fatal(err)
		}
		go func() {
			defer close(struck)
			for range time.Tick(20 * time.Millisecond) {
				if _, err := os.Stat(k.order); err != nil {
					return
				}
			}
		}()
	}
	err := k.change(s.change)
	for again := 0; !closed(struck, 6*time.Second); again++ { // it had to wait for the last one
		if again == 5 {
			k.t.Fatalf("there was no %v: %v", s, err)
		}
		err = k.change(s.change)
	}
	k.revoking = nil
	if s.change == "due" {
		k.must("write", "database/static-roles/timed", map[string]any{"rotation_period": "24h"})
	}
	if s.how == "pause" {
		testwait.Within(k.t, time.Minute, func() error {
			if k.Leader() == leader {
				return fmt.Errorf("a leader that sleeps leads")
			}
			return nil
		})
		leader.Resume()
	} else {
		<-leader.Ended()
		leader.Start()
	}
	leader.AwaitReady()
	k.t.Logf("%v: %v, after %v", s, err, time.Since(began).Round(time.Second))
}

func closed(c <-chan struct{}, within time.Duration) bool {
	select {
	case <-c:
		return true
	case <-time.After(within):
		return false
	}
}

// agree compares the accounts of the database with the leases, and with what callers were given.
func (k *kept) agree() error {
	rows, err := k.db.server.Query("judge", "judge", k.db.accounts)
	if err != nil {
		return err
	}
	there := map[string]bool{}
	for _, row := range rows {
		if strings.HasPrefix(row[0], "v-") {
			there[row[0]] = true
		}
	}
	var leases struct{ Keys []string }
	if err := k.call("list", "sys/leases/lookup/database/creds/app", nil, &leases); err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if len(there) != len(leases.Keys) {
		return fmt.Errorf("%d accounts and %d leases", len(there), len(leases.Keys))
	}
	for _, a := range k.given {
		if there[a.Username] == k.ended[a] {
			return fmt.Errorf("an account that was given is there: %v, and its lease was revoked: %v", there[a.Username], k.ended[a])
		}
	}
	return nil
}

// TestKills lets leaders die, or sleep and wake up, at every step of every kind of change.
func TestKills(t *testing.T) {
	t.Parallel()
	newKept(t).survive(strikes(allChanges...))
}

func (k *kept) survive(all []strike) {
	t := k.t
	watched := k.watch(t, "web", "pair", "timed")
	for _, s := range all {
		k.round(s)
	}
	testwait.Within(t, 2*time.Minute, k.agree)
	logins := watched()
	for _, a := range k.given {
		if k.ended[a] {
			continue
		}
		if _, err := k.db.server.Query(a.Username, a.Password, k.db.may); err != nil {
			t.Errorf("an account that has a lease does not log in: %v", err)
		}
		k.ended[a] = true
		k.must("write", "sys/leases/revoke", map[string]any{"lease_id": a.Lease})
	}
	testwait.Within(t, time.Minute, k.agree)
	harness.Report(t, "accounts equal leases, a known password always logs in, and no leader that wakes up locks anybody out",
		"the leader died or slept at %d steps of 7 kinds of changes: the accounts are those with a lease, and %d of %[2]d logins with a password that the cluster told succeeded", len(all), logins)
}

// TestRotatorKills does the same to rotations that a policy has the engine make.
func TestRotatorKills(t *testing.T) {
	t.Parallel()
	k := newKept(t)
	k.must("write", "sys/rotation/policies/web", map[string]any{"path": "database/static-roles/web", "max_age": "1d", "rotator": "database"})
	all := strikes("policy")
	if testsize.Short() {
		all = []strike{all[0], all[len(all)-1]} // a kill and a pause; TestKills has the steps between
	}
	password := func() string {
		var got account
		testwait.Within(t, time.Minute, func() error { return k.call("read", "database/static-creds/web", nil, &got) })
		return got.Password
	}
	k.live()
	watched := k.watch(t, "web")
	for _, s := range all {
		before := password()
		k.round(s)
		testwait.Within(t, 2*time.Minute, func() error {
			why, err := k.api.SDK.Rotation().Why(t.Context(), "database/static-roles/web")
			if err == nil && why.State.Step+why.State.Failure != "" {
				err = fmt.Errorf("%v: %v", s, why.State)
			}
			return err
		})
		after := password()
		if _, err := k.db.server.Query("web", after, "SELECT 1"); err != nil || after == before {
			t.Errorf("%v: the password is new: %v; its login: %v", s, after != before, err)
		}
	}
	harness.Report(t, "each rotation ends, and a known password always logs in",
		"the leader died or slept at %d steps of the rotator database; %d of %[2]d logins with a password that the cluster told succeeded", len(all), watched())
}
