package lifecycle_test

import (
	"crypto/rand"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/turn"
)

const (
	ordersApp, commonConfig = "sys/apps/web/orders/dev", "secret/data/web/common/dev/config"
	unsetURL, includeCommon = `{"unset": "URL"}`, `{"include": "web/common", "grant": true}`
)

// removing is a cluster in virtual time, on which programs of web/orders can run.
type removing struct {
	service
	incident *scenario.Incident
	servers  map[string]*scenario.Stage
	stopJobs func()
}

func withRemovals(t *testing.T, test func(s *removing)) {
	t.Parallel()
	noDatabase := httptest.NewServer(nil)
	t.Cleanup(noDatabase.Close)
	synctest.Test(t, func(t *testing.T) {
		r := scenario.NewIncident(t, database.Engine(), pki.Engine())
		s := &removing{service: service{r.Stage}, incident: r, servers: map[string]*scenario.Stage{}}
		s.Write("sys/mounts/database", `{"type": "database"}`)
		s.Write("database/config/shop", `{"plugin_name": "postgresql", "connection_url": "postgresql://{{username}}:{{password}}@%s/shop",
			"username": "u", "password": "p", "verify_connection": false, "allowed_roles": "*"}`, noDatabase.Listener.Addr())
		s.Write("database/roles/web.dev.shop", `{"db_name": "shop", "creation_statements": "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"}`)
		s.Write("sys/services/web/orders", `{}`)
		s.Write("sys/services/web/shared", `{}`)
		s.Write("sys/services/web/common", `{"shared": true}`)
		s.Write(target, `{"data": {"password": "shared"}}`)
		s.Write(commonSet, `{"set": [{"name": "HOST", "value": "common"}]}`)
		s.Write(dev, `{"set": [{"name": "PORT", "value": "1"}]}`)
		s.lead()
		defer func() { s.stopJobs() }()
		test(s)
	})
}

func (s *removing) lead() { s.stopJobs = s.RunJobs("rollouts", "removals") }

func (s *removing) settle() {
	<-time.After(5 * time.Second)
	synctest.Wait()
}

func (s *removing) newest(path string) uint32 {
	return s.Must(engine.Read, path, new(conclavev1.GetRequest)).(*conclavev1.GetResponse).Version.Version
}

// confirm is for a service's only program, which is healthy with a version of a secret.
func (s *removing) confirm(service, path string, version uint32, o *conclavev1.ProgramOutcome) {
	if s.servers[service] == nil {
		s.servers[service] = s.asApp("web/" + service + "/dev")
	}
	s.servers[service].Must(engine.Write, "sys/instances/"+service, &conclavev1.ConfirmInstanceRequest{
		Host: service, Secrets: []*conclavev1.ConfirmInstanceRequest_Secret{{Path: path, Version: version}},
		Program: &conclavev1.ProgramReport{Takes: turn.Restart, Command: turn.NamedPrefix + "web", Declared: true, Health: turn.Healthy, Outcome: o},
	})
}

func (s *removing) report(service, path string, version uint32, o *conclavev1.ProgramOutcome) {
	s.confirm(service, path, version, o)
	s.settle()
}

func (s *removing) run() { s.report("orders", config, s.newest(config), nil) }

// fail stops the rollout of the newest version.
func (s *removing) fail() {
	s.Helper()
	newest := s.newest(config)
	s.report("orders", config, newest-1, &conclavev1.ProgramOutcome{Result: turn.Failed, Attempt: 1, Changes: []*conclavev1.ProgramChange{{Path: config, Version: newest}}})
	s.expect(s.Op(engine.Read, ordersApp+"/rollout", ""), "state:stopped")
}

func (s *removing) stop() {
	s.servers["orders"].Op(engine.Delete, "sys/instances/orders", "")
	s.Advance(2 * turn.ResponseTime())
	s.settle()
}

func (s *removing) wantGrant(path string, want bool) {
	s.Helper()
	if policy := s.Op(engine.Read, "sys/policies/acl/app.web.orders.dev", "").Text("policy"); strings.Contains(policy, `"`+path+`"`) != want {
		s.Fatalf("the app must have %s: %t\n%s", path, want, policy)
	}
}

func (s *removing) wantCompleted(n int) {
	s.Helper()
	if got := strings.Count(s.AuditText(), "sys/jobs/removal-completed"); got != n {
		s.Errorf("%d audit records, want %d", got, n)
	}
	if err := s.HasBelow(variables.RemovalsPrefix, 0); err != nil {
		s.Error(err)
	}
}

// The grant was revoked with the write, so after a stop, no program could start with the stable
// version.
func TestEveryKindOfTargetIsKeptUntilItsRemovalIsReleased(t *testing.T) {
	t.Parallel()
	kinds := map[string]func(s *removing) (path, removal string){
		"secret": func(s *removing) (string, string) {
			s.Write(dev, setURL)
			return target, unsetURL
		},
		"replaced by a value": func(s *removing) (string, string) {
			s.Write(dev, setURL)
			return target, `{"set": [{"name": "URL", "value": "none"}]}`
		},
		"rolled back": func(s *removing) (string, string) {
			s.Write(dev, setURL)
			return target, `{"rollback": 1}`
		},
		"set": func(s *removing) (string, string) {
			s.Write(dev, includeCommon)
			return commonConfig, `{"unset": "web/common"}`
		},
		"target of a set": func(s *removing) (string, string) {
			s.Write(commonSet, setURL)
			s.Write(dev, includeCommon)
			return target, `{"unset": "web/common"}`
		},
		"role with leases": func(s *removing) (string, string) {
			s.Op(engine.Write, dev, fromRole("URL", shopRole, "postgres://db/shop"))
			return shopRole, unsetURL
		},
		"role with parameters": func(s *removing) (string, string) {
			s.MountPKI()
			s.Write("pki/roles/web.dev.tls", `{"allowed_domains": "example.com", "allow_subdomains": true, "ttl": "3h"}`)
			s.Op(engine.Write, dev, fromRole("TLS_KEY_FILE", tlsRole+"?common_name=a.example.com", ""))
			return tlsRole, `{"rollback": 1}`
		},
	}
	for name, add := range kinds {
		t.Run(name, func(t *testing.T) {
			withRemovals(t, func(s *removing) {
				path, removal := add(s)
				s.run()
				s.expect(s.Op(engine.Write, dev, removal), "web/orders (dev) keeps its access to", "env rollout --now")
				s.fail()
				s.stop()
				s.wantGrant(path, true)
				s.expect(s.Write(ordersApp+"/check", `{}`), "keeps its access to")

				s.Write(ordersApp+"/rollout", `{"action": "retry"}`)
				s.run()
				s.wantGrant(path, false)
				s.expect(s.Write(ordersApp+"/check", `{}`), "the service can read all", "!keeps its access to")
				s.wantCompleted(1)
			})
		})
	}
}

// A real database needs real time, so requests advance this rollout in place of the job.
func TestAStaticRoleIsKeptUntilItsRemovalIsReleased(t *testing.T) {
	t.Parallel()
	const staticRole = "database/static-creds/web.dev.shop"
	pg, user := dbtest.PostgreSQL(t), "shop_"+strings.ToLower(rand.Text())
	s := &removing{service: service{scenario.New(t, database.Engine()).Unseal()}, servers: map[string]*scenario.Stage{}}
	password := rand.Text()
	pg.Exec(fmt.Sprintf("CREATE ROLE %s LOGIN; CREATE ROLE %[1]s_admin LOGIN SUPERUSER PASSWORD '%s'", user, password))
	s.Write("sys/mounts/database", `{"type": "database"}`)
	s.Write("database/config/shop", `{"plugin_name": "postgresql", "allowed_roles": "*", "username": "%s_admin", "password": %q,
		"connection_url": "postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable"}`, user, password, pg.Address())
	s.Write("database/static-roles/web.dev.shop", `{"db_name": "shop", "username": %q, "rotation_period": "900d"}`, user)
	s.Write("sys/services/web/orders", `{}`)
	s.Write(dev, `{"grant": true, "set": [{"name": "URL", "reference": true, "value": "${%s#password}"}]}`, staticRole)
	s.confirm("orders", config, 1, nil)
	s.Write(ordersApp+"/rollout", `{"action": "retry"}`)

	s.Write(dev, unsetURL)
	s.Write(ordersApp+"/rollout", `{"action": "retry"}`)
	s.servers["orders"].Op(engine.Read, staticRole, "")
	s.confirm("orders", config, 2, nil)
	s.Write(ordersApp+"/rollout", `{"action": "retry"}`)
	s.servers["orders"].Rejects(engine.Read, staticRole, "", "no policy allows read")
}

func TestTheAccessOfARemovalIsNeverLeftBehind(t *testing.T) {
	t.Parallel()
	ends := map[string]func(s *removing){
		"the program passes": (*removing).run,
		"the program stops":  (*removing).stop,
		"the program is killed": func(s *removing) {
			s.Advance(2 * turn.ResponseTime())
		},
		"another leader finds it released": func(s *removing) {
			s.stopJobs()
			s.stopJobs = s.RunJobs("rollouts") // as a leader of 0.7.0
			s.run()
			s.stopJobs()
			s.wantGrant(target, true)
			s.lead()
		},
		"a later edit passes": func(s *removing) {
			s.fail()
			s.Write(dev, `{"set": [{"name": "PORT", "value": "2"}]}`)
			s.settle()
			s.wantGrant(target, true)
			s.run()
		},
		"a later edit ends the stop while nothing runs": func(s *removing) {
			s.fail()
			s.stop()
			s.Write(dev, `{"set": [{"name": "PORT", "value": "2"}]}`)
			s.wantGrant(target, false)
		},
		"the turns are skipped": func(s *removing) {
			s.fail()
			s.Write(ordersApp+"/rollout", `{"action": "now"}`)
			s.wantGrant(target, false)
		},
		"the turns are disabled": func(s *removing) { s.Write(ordersApp, `{"identity": "cert", "turns": false}`) },
		"the variables are removed": func(s *removing) {
			s.Op(engine.Delete, "secret/metadata/web/orders/dev/config", "")
		},
		"the owner deletes the target": func(s *removing) { s.Op(engine.Delete, target, "") },
		"the owner relabels the target": func(s *removing) {
			s.Write("secret/metadata/web/shared/dev/db", `{"owner": "api"}`)
		},
		"the target needs approval": func(s *removing) { s.RequireApproval("secret/web/shared/dev/db") },
		"an order blocks the target": func(s *removing) {
			s.incident.Activate(scenario.Statement("path=secret/web/shared/dev/db", order.Quarantine))
		},
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			withRemovals(t, func(s *removing) {
				s.Write(dev, setURL)
				s.run()
				s.Write(dev, unsetURL)
				s.settle()
				s.servers["orders"].Op(engine.Read, target, "")
				end(s)
				s.settle()
				s.wantGrant(target, false)
				s.wantCompleted(1)
			})
		})
	}
}

func TestARemovalThatNoRolloutHoldsRevokesImmediately(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(s *removing){
		"nothing has run":         func(*removing) {},
		"the program has stopped": func(s *removing) { s.run(); s.stop() },
		"without turns": func(s *removing) {
			s.run()
			s.Write(ordersApp, `{"identity": "cert", "turns": false}`)
			s.settle()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRemovals(t, func(s *removing) {
				s.Write(dev, setURL)
				prepare(s)
				s.expect(s.Write(dev, unsetURL), "notes:[]")
				s.wantGrant(target, false)
				s.wantCompleted(0)
			})
		})
	}
}

func TestOnlyAWrittenVersionKeepsAccess(t *testing.T) {
	withRemovals(t, func(s *removing) {
		saved := s.Snapshot()
		s.Write(dev, setURL)
		s.run()
		s.expect(s.Write(dev, `{"unset": "URL", "dry_run": true}`), "keeps its access")
		s.wantCompleted(0)

		s.MustRestore(&snapshot.Request{Secret: "secret/web/orders/dev/config"}, saved)
		s.settle()
		s.expect(s.references(0), "0")
		s.wantGrant(target, true)

		s.Write(dev, setURL)
		s.Write("secret/destroy/web/orders/dev/config", `{"versions": [%d]}`, s.newest(config))
		s.wantGrant(target, false)
	})
}

func TestARestoredReferenceKeepsItsGrant(t *testing.T) {
	withRemovals(t, func(s *removing) {
		s.Write(dev, setURL)
		s.run()
		s.Write(dev, unsetURL)
		s.fail()
		var removals variables.Removals
		s.CommitDirectly(func(tx *state.Tx) (err error) {
			if removals, err = variables.RemovalsOf(tx, "web/orders/dev"); err != nil {
				return err
			}
			return removals.Save(tx, "web/orders/dev")
		})
		s.Write(dev, `{"rollback": 2}`)
		s.wantCompleted(0)
		// A leader of 0.7.0 leaves the record.
		s.CommitDirectly(func(tx *state.Tx) error { return removals.Save(tx, "web/orders/dev") })
		s.run()
		s.wantGrant(target, true)
		s.wantCompleted(0)
	})
}

// The stable version can advance to one between two removals.
func TestEachRemovalIsReleasedWithItsOwnVersion(t *testing.T) {
	withRemovals(t, func(s *removing) {
		s.Write(dev, setURL)
		s.run()
		s.Write(dev, `{"unset": "URL", "include": "web/common", "grant": true}`)
		s.Write(dev, `{"unset": "web/common"}`)
		s.report("orders", config, 3, nil)
		s.wantGrant(target, false)
		s.wantGrant(commonConfig, true)
		s.run()
		s.wantGrant(commonConfig, false)
		s.wantCompleted(2)
	})
}

func TestASetKeepsATargetUntilAllIncludersHaveReleasedItsRemoval(t *testing.T) {
	withRemovals(t, func(s *removing) {
		s.Write(commonSet, setURL)
		s.Write("sys/services/web/cart", `{}`)
		for _, service := range []string{"orders", "cart"} {
			s.Write("sys/variables/web/"+service+"/dev", includeCommon)
			s.report(service, commonConfig, 2, nil)
		}
		s.expect(s.Write(commonSet, unsetURL), "the services that include the set keep their access to secret/web/shared/dev/db")
		s.report("cart", commonConfig, 3, nil)
		s.wantGrant(target, true)
		s.expect(s.Write(ordersApp+"/check", `{}`), "until version 3 of web/common is released")
		s.expect(s.Op(engine.Read, "sys/readers/"+target, ""), "service:web/orders", "variable:URL (removal not released)")
		writer := s.By(s.with("writer", `path "secret/data/web/orders/*" { capabilities = ["read", "update"] }
			path "secret/data/web/common/*" { capabilities = ["read"] }`))
		writer.Rejects(engine.Write, dev, setHost, "must be able to read everything that they refer to")

		s.Write(ordersApp+"/rollout", `{"action": "now"}`)
		s.wantGrant(target, false)
		s.expect(s.Op(engine.Read, "sys/readers/"+target, ""), "dependents:[]")
		writer.Write(dev, setHost)
		s.wantCompleted(1)
	})
}

// Programs still receive the changes of a set whose removal is not released.
func TestAnUnreleasedRemovalOfASetKeepsItsGuards(t *testing.T) {
	withRemovals(t, func(s *removing) {
		s.Write(dev, includeCommon)
		s.run()
		s.Write(dev, `{"unset": "web/common"}`)
		denied := s.By(s.with("denied", `path "secret/data/web/common/*" { capabilities = ["read", "update"] }
			path "secret/data/web/orders/*" { capabilities = ["deny"] }`))
		denied.Rejects(engine.Write, commonSet, setHost, "a policy denies you")

		s.Op(engine.Delete, "sys/apps/web/common/dev", "")
		s.settle()
		s.wantGrant(commonConfig, false)
		s.wantCompleted(1)
	})
}

// A preview's program can start with the stable version, and so gets the removed target.
func TestAPreviewNeedsTheTargetsOfUnreleasedRemovals(t *testing.T) {
	withRemovals(t, func(s *removing) {
		s.Write(dev, setURL)
		s.run()
		writer := s.By(s.with("writer", `path "secret/data/web/orders/*" { capabilities = ["read", "create", "update"] }`))
		writer.Write(dev, unsetURL)
		writer.Rejects(engine.Write, dev+"/previews/pr", setHost, "must be able to read everything that they refer to")
		s.expect(s.AuditText(), "unset_reference_to=")
		s.run()
		writer.Write(dev+"/previews/pr", setHost)
	})
}
