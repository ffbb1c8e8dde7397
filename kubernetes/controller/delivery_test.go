//go:build linux

package controller

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestDeliveryScenarios runs one table against `conclave run`, the agent and the controller. It is
// in this package because the controller needs the fake Kubernetes API.
func TestDeliveryScenarios(t *testing.T) {
	t.Parallel()
	config, database := clienttest.Start(t, 1).Config, dbtest.PostgreSQL(t)
	admin := &site{T: t, operator: clienttest.Connect(t, config)}
	admin.write("sys/mounts/database", object{"type": "database"})
	admin.write("database/config/shop", object{
		"plugin_name": "postgresql", "allowed_roles": "*", "username": database.User, "password": database.Password,
		"connection_url": "postgresql://{{username}}:{{password}}@" + database.Address() + "/postgres",
	})
	for name, test := range map[string]func(*scenario){
		"slow-program": (*scenario).slowProgram, "new-target": (*scenario).newTarget, "bad-version": (*scenario).badVersion,
		"deletion": (*scenario).deletion, "denial": (*scenario).denial, "lease-in-use": (*scenario).leaseInUse, "renewal": (*scenario).renewal,
		"roles": (*scenario).roles, "expiry": (*scenario).expiry, "downtime-and-files": (*scenario).controllerOnly,
	} {
		for kind, deliver := range map[string]func(*site, string) consumer{"run": underRun, "agent": underAgent, "controller": underController} {
			if name == "downtime-and-files" && kind != "controller" {
				continue
			}
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				s := &scenario{site: newSite(t, name+"-"+kind, config), deliver: deliver, database: database}
				s.deny("nothing")
				s.write("auth/"+s.name+"/role/app", object{"token_policies": s.name})
				test(s)
			})
		}
	}
}

// scenario has a team and a policy with the name of its site.
type scenario struct {
	*site
	deliver  func(s *site, path string) consumer
	program  consumer
	database *dbtest.Server
}

func (s *scenario) slowProgram() {
	s.startService()
	s.program.hold(true)
	s.rotate("a", "key", "a2")
	s.awaitTold()
	s.awaitReader("a", 1)
	s.program.hold(false)
	s.await("a2 b1")
	s.awaitReader("a", 2)
	s.program.stop()
	s.awaitReader("a", 0)
	s.awaitReader("b", 0)
}

func (s *scenario) newTarget() {
	s.startService()
	s.rotate("c", "key", "c1")
	s.refer("A", "c")
	s.await("c1 b1")
	s.awaitReader("c", 1)
	s.awaitReader("a", 0)
	s.rotate("a", "key", "a2")
	s.refer("A", "a")
	s.await("a2 b1")
}

func (s *scenario) badVersion() {
	s.outlast("no such field", func() { s.rotate("a", "renamed", "a2") }, func() { s.rotate("a", "key", "a2") })
}

func (s *scenario) deletion() {
	s.outlast("deleted", func() { s.write("secret/delete/"+s.target("a"), object{"versions": []int{1}}) }, func() { s.rotate("a", "key", "a2") })
}

func (s *scenario) denial() {
	s.outlast("permission denied", func() { s.deny("a"); s.rotate("a", "key", "a2") }, func() { s.deny("nothing") })
}

// outlast checks that a problem with the target a is reported, and holds back only that target.
func (s *scenario) outlast(problem string, cause, repair func()) {
	s.startService()
	s.removeApp(s.name + "/orders/prod")
	cause()
	testwait.Eventually(s, func() error {
		if got := s.program.problems(); !strings.Contains(got, "A refers to") || !strings.Contains(got, problem) {
			return fmt.Errorf("the problems are %q", got)
		}
		return nil
	})
	s.rotate("b", "key", "b2")
	s.await("a1 b2")
	s.awaitReader("b", 2)
	s.awaitReader("a", 1)
	repair()
	s.await("a2 b2")
}

func (s *scenario) leaseInUse() {
	s.write("database/roles/"+s.name, object{"db_name": "shop", "default_ttl": "1h", "creation_statements": `CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'`})
	s.program = s.deliver(s.site, "database/creds/"+s.name)
	login := func(account map[string]string) error {
		_, err := s.database.Query(account["username"], account["password"], "SELECT 1")
		return err
	}
	next := func(previous map[string]string) (account map[string]string) {
		testwait.Eventually(s, func() error {
			if account = s.program.has(); account["username"] == previous["username"] {
				return errors.New("the program has no new account")
			}
			return nil
		})
		return account
	}
	first := next(nil)
	s.program.disturb()
	if err := login(first); err != nil || s.program.has()["username"] != first["username"] {
		s.Fatalf("an unrelated change cost the program its account: %v", err)
	}
	s.program.hold(true)
	s.program.replaceLease()
	s.awaitTold()
	if err := login(first); err != nil {
		s.Fatalf("the account was revoked before the program had the next one: %v", err)
	}
	s.program.hold(false)
	second := next(first)
	s.program.disturb()
	if err := login(second); err != nil {
		s.Fatalf("the new account was revoked: %v", err)
	}
	s.program.stop()
	testwait.Eventually(s, func() error {
		if login(first) == nil || login(second) == nil {
			return errors.New("an account outlives the program")
		}
		return nil
	})
}

// renewal accepts any lease of the role, because a slow machine can let the first one expire.
func (s *scenario) renewal() {
	path := "database/creds/" + s.name
	s.write("database/roles/"+s.name, object{"db_name": "shop", "default_ttl": "4s", "creation_statements": `CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'`})
	s.program = s.deliver(s.site, path)
	testwait.Eventually(s, func() error {
		if s.program.has()["username"] == "" {
			return errors.New("the program has no account")
		}
		return nil
	})
	if p, ok := s.program.(*process); ok { // a restarted controller would wait for the rollout of a replaced lease
		p.disturb()
	}
	delivered := time.Now()
	request := func(verb, path string, input, output any) error {
		text, err := s.operator.Call(s.Context(), verb, path, input)
		return errors.Join(err, json.Unmarshal(text, output))
	}
	testwait.Eventually(s, func() error {
		var leases struct{ Keys []string }
		err := request("list", "sys/leases/lookup/"+path, nil, &leases)
		for _, key := range leases.Keys {
			var lease struct {
				Renewed time.Time `json:"last_renewal"`
			}
			if err = request("write", "sys/leases/lookup", object{"lease_id": path + "/" + key}, &lease); lease.Renewed.After(delivered) {
				return nil
			}
		}
		return errors.Join(errors.New("no lease was renewed after its delivery"), err)
	})
}

// startService starts a program whose variables A and B refer to the targets a and b.
func (s *scenario) startService() {
	s.write("sys/services/"+s.name+"/orders", object{})
	s.write("sys/services/"+s.name+"/shared", object{})
	s.rotate("a", "key", "a1")
	s.rotate("b", "key", "b1")
	s.refer("A", "a")
	s.refer("B", "b")
	s.program = s.deliver(s.site, "secret/"+s.name+"/orders/prod/config")
	s.await("a1 b1")
	s.awaitReader("a", 1)
}

func (s *scenario) target(name string) string { return s.name + "/shared/prod/" + name }

func (s *scenario) rotate(target, field, value string) {
	s.write("secret/data/"+s.target(target), object{"data": object{field: value}})
}

func (s *scenario) refer(variable, target string) {
	s.write("sys/variables/"+s.name+"/orders/prod", object{"grant": true, "set": []object{
		{"name": variable, "reference": true, "value": "${secret/" + s.target(target) + "#key}"},
	}})
}

// deny lets the program read everything except one target.
func (s *scenario) deny(target string) {
	s.write("sys/policies/acl/"+s.name, object{"policy": `
		path "secret/data/*" { capabilities = ["read"] }
		path "secret/data/` + s.target(target) + `" { capabilities = ["deny"] }
		path "database/creds/*" { capabilities = ["read"] }
		path "sys/leases/*" { capabilities = ["update"] }`})
}

// await waits for the values of A and B.
func (s *scenario) await(want string) {
	s.Helper()
	testwait.Eventually(s, func() error {
		if got := s.program.has(); got["A"]+" "+got["B"] != want {
			return fmt.Errorf("the program has %q and %q, not %q", got["A"], got["B"], want)
		}
		return nil
	})
}

func (s *scenario) awaitTold() {
	s.Helper()
	testwait.Eventually(s, s.program.told)
}

// awaitReader waits for the version that the program has confirmed, or with 0 for its sign-off.
func (s *scenario) awaitReader(target string, version uint32) {
	s.Helper()
	testwait.Eventually(s, func() error {
		s.program.has() // completes a rollout
		all, err := s.operator.KV("secret").Readers(s.Context(), s.target(target))
		if err != nil {
			return err
		}
		var confirmed []uint32
		for _, r := range all.Readers {
			if r.Confirms {
				confirmed = append(confirmed, r.Version)
			}
		}
		if len(confirmed) == 0 && version == 0 || len(confirmed) == 1 && confirmed[0] == version {
			return nil
		}
		return fmt.Errorf("the readers of %s are %+v", target, all.Readers)
	})
}
