package lifecycle_test

import (
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

const passwordSchedule = rotations + "DB_PASSWORD/schedule"

const separate = "DB_CONNECTION=pgsql DB_HOST=db DB_DATABASE=shop DB_USERNAME=shop DB_PASSWORD=PW"

func newSeparate(t *testing.T, more ...string) service {
	return newOverlap(t, append(strings.Fields(separate), more...)...)
}

// Only the username beside the password became a reference, so the others kept the old name.
func TestSavingDecidesEachVariable(t *testing.T) {
	for variable, linked := range map[string]string{
		"DB_READ_USERNAME=shop":                        "=${DB_PASSWORD#id}",
		"SPRING_FLYWAY_USER=shop":                      "=${DB_PASSWORD#id}",
		"MIGRATE_URL=postgres://shop@db/shop":          "=postgres://${DB_PASSWORD#id|url}@db/shop",
		"JDBC_URL=jdbc:postgresql://db/shop?user=shop": "=jdbc:postgresql://db/shop?user=${DB_PASSWORD#id|url}",
		"BACKUP_SECRET=PW":                             "=${DB_PASSWORD#value}",
	} {
		name, _, _ := strings.Cut(variable, "=")
		t.Run(name, func(t *testing.T) {
			s := newSeparate(t, variable, "POSTGRES_DB=shop")
			s.expect(s.Write(passwordSchedule, `{"dry_run": true}`), "undecided:[web/orders:"+name+"]")
			s.Rejects(engine.Write, passwordSchedule, `{}`, name+" has the account's username or password")
			s.expect(s.referenceTexts(), "[]")

			s.expect(s.Write(passwordSchedule, `{"unrelated": [%q]}`, name), "unrelated:[web/orders:"+name+"]", "Follows the rotation: DB_PASSWORD, DB_USERNAME.")
			s.expect(s.Write(passwordSchedule, `{"every": "30d"}`), "unrelated:[web/orders:"+name+"]")
			s.expect(s.referenceTexts(), "=[DB_PASSWORD=${DB_PASSWORD#value} DB_USERNAME=${DB_PASSWORD#id}]")

			s.expect(s.Write(passwordSchedule, `{"follow": [%q]}`, name), "unrelated:[]", "Unrelated, and unchanged: DB_DATABASE, POSTGRES_DB.")
			s.expect(s.referenceTexts(), name+linked, "!DB_DATABASE", "!POSTGRES_DB")
		})
	}
}

func TestWrongDecisionsChangeNothing(t *testing.T) {
	s := newSeparate(t, "POSTGRES_DB=shop", "URL=postgres://shop:PW@db/shop", "OPTIONS=-Dsecret=PW", "NAME=shop", "REPORTS=postgres://db/${NAME}?user=${NAME}")
	const others = `"OPTIONS", "NAME", "REPORTS"`
	for decisions, want := range map[string]string{
		`"follow": ["POSTGRES_DB"]`:                    "has the database's name",
		`"follow": ["DB_DATABASE"]`:                    "has the database's name",
		`"follow": ["NAME"], "unrelated": ["OPTIONS"]`: "has the database's name",
		`"follow": ["OPTIONS"]`:                        "variables of their own",
		`"follow": ["NONE"]`:                           "has no variable",
		`"follow": ["other/team:NAME"]`:                "no service of this team",
		`"follow": ["NAME"], "unrelated": ["NAME"]`:    "name it once",
		`"unrelated": ["NONE", ` + others + `]`:        "is no variable",
		`"unrelated": ["DB_PASSWORD", ` + others + `]`: "already refers",
		`"unrelated": ["DB_USERNAME", ` + others + `]`: "--follow web/orders:DB_USERNAME",
		`"unrelated": ["URL", ` + others + `]`:         "it is not unrelated",
	} {
		s.Rejects(engine.Write, passwordSchedule, "{"+decisions+"}", want)
	}
	s.expect(s.referenceTexts(), "=[REPORTS=postgres://db/${NAME}?user=${NAME}]")
}

// The rule applied only to URLs, and the worker tested the database "postgres".
func TestALoginWithoutADatabaseIsRejected(t *testing.T) {
	for variables, want := range map[string]string{
		"PGPASSWORD=PW PGHOST=db PGUSER=shop":                                                       "set PGDATABASE",
		"PGPASSWORD=PW PGHOST=db PGUSER=shop PG_NAME=store":                                         "set PGDATABASE",
		"POSTGRES_PASSWORD=PW POSTGRES_HOST=db POSTGRES_USER=shop":                                  "set POSTGRES_DB",
		"DB_PASSWORD=PW DB_HOST=db DB_PORT=5432 DB_USER=shop DB_NAME=":                              "set DB_NAME",
		"DB_PASSWORD=PW DB_HOST=db DB_CONNECTION=pgsql DB_USERNAME=shop":                            "set DB_DATABASE",
		"DS_PASSWORD=PW DS_USERNAME=shop DS_URL=jdbc:postgresql://db/ DS_NAME=pool PGDATABASE=shop": "DS_URL names no database",
		"URL=postgres://shop:PW@db/shop FLYWAY_URL=jdbc:postgresql://db/":                           "FLYWAY_URL names no database",
	} {
		name, _, _ := strings.Cut(variables, "=")
		t.Run(name, func(t *testing.T) {
			newOverlap(t, strings.Fields(variables)...).Rejects(engine.Write, rotations+name+"/schedule", `{"arguments": {"database": "shop"}}`, want)
		})
	}
}

// A replica was neither tested nor named, unless its variable had a name like DB_READ_HOST.
func TestFurtherServersOfALoginAreTested(t *testing.T) {
	for variables, want := range map[string]string{
		"REPLICA_URL=jdbc:postgresql://replica/shop":                                         "replica:5432/shop",
		"DB_HOST_READ=replica DB_PORT_READ=5433":                                             "replica:5433/shop",
		"REPLICA_DB_HOST=replica":                                                            "replica:5432/shop",
		"DB_REPLICA_HOSTS=standby,replica":                                                   "replica:5432/shop",
		"MONGODB_HOST=replica":                                                               "!replica:",
		"DB_HOST_READ=replica DB_USERNAME_READ=reader":                                       "!replica:",
		"LEGACY_DB_HOST=replica LEGACY_DB_PASSWORD=other":                                    "!replica:",
		"REPORTS_URL=jdbc:postgresql://replica/shop REPORTS_USER=bi REPORTS_PASSWORD=others": "!replica:",
	} {
		name, _, _ := strings.Cut(variables, "=")
		t.Run(name, func(t *testing.T) {
			s := newSeparate(t, strings.Fields(variables)...)
			s.expect(s.Write(passwordSchedule, `{}`), "db:5432/shop", want)
			s.Write(passwordSchedule, `{"unrelated": [%q]}`, name)
			s.expect(s.Write(passwordSchedule, `{"dry_run": true}`), "db:5432/shop", "!replica:")
		})
	}
}

func TestTheVariablesOfOtherServicesAreDecided(t *testing.T) {
	s := newAccountInSet(t)
	s.setText("DB_READ_USER", "app")
	s.setText("DB_READ_HOST", "replica")
	s.Rejects(engine.Write, setSchedule, setSettings, "web/orders:DB_READ_USER has the account's username")
	saved := s.Write(setSchedule, "%s", strings.Replace(setSettings, "{", `{"follow": ["web/orders:DB_READ_USER"], `, 1))
	s.expect(saved, "replica:5432/shop", "web/orders:DB_READ_USER becomes a reference")
	s.expect(s.referenceTexts(), "DB_READ_USER=${secret/web/common/dev/DB_PASSWORD#id}")
}

// withWorker rotates DB_PASSWORD, and passes a function that returns the next step.
func withWorker(t *testing.T, variables []string, test func(s service, take func() *conclavev1.RotationStep)) {
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := service{scenario.New(t).Unseal()}
		s.Write("sys/services/web/orders", `{}`)
		s.setAll(append(strings.Fields(separate), variables...))
		worker := s.asApp("web/rotator/dev")
		s.Write(passwordSchedule, `{"worker": "web/rotator"}`)
		test(s, func() *conclavev1.RotationStep {
			const steps, secret = "sys/apps/web/rotator/dev/steps/", "secret/web/orders/dev/DB_PASSWORD"
			stop := s.RunJobs("rotation-policies", "rotation-steps")
			<-time.After(25 * time.Second)
			stop()
			step := worker.Must(engine.Write, steps+"claim", &conclavev1.ClaimStepRequest{Secret: secret, Host: "w1"}).(*conclavev1.RotationStep)
			if step.Step != "" {
				worker.Must(engine.Write, steps+"report", &stepReport{Secret: secret, Claim: step.Claim, OldRejected: step.Step == "finish", Inspection: new(conclavev1.AccountInspection)})
			}
			return step
		})
	})
}

func TestALaterVariableStopsAllButALeak(t *testing.T) {
	for variable, want := range map[string]string{
		"DB_READ_USERNAME=shop": "DB_READ_USERNAME has the account's username",
		"DB_DATABASE=":          "set DB_DATABASE",
		"DB_READ_HOST=replica":  "replica:5432/shop, which the schedule does not have",
	} {
		withWorker(t, nil, func(s service, take func() *conclavev1.RotationStep) {
			take() // the check
			name, text, _ := strings.Cut(variable, "=")
			s.expect(s.Write(dev, `{"set": [{"name": %q, "value": %q}]}`, name, text), "is not rotated from now on", want)
			s.Write(rotations+"DB_PASSWORD", `{}`)
			if step := take(); step.Step != "" {
				s.Fatalf("with %s, a worker got the step %s", variable, step.Step)
			}
			s.expect(s.Op(engine.Read, rotations+"DB_PASSWORD", ""), "postponed", want)

			s.expect(s.Write(rotations+"DB_PASSWORD", `{"compromised": true}`), "The leak does not wait", want)
			for range 3 {
				take()
			}
			s.expect(s.moved("DB_PASSWORD"), "value:*", "!"+firstKey)
		})
	}
}

// A worker got the TLS mode that was saved first, and no CA.
func TestAStepHasTheTLSSettingsOfTheVariables(t *testing.T) {
	variables := []string{"DB_SSLMODE=require", "REPLICA=postgres://shop:PW@replica/shop?sslmode=require&sslrootcert=/replica.pem"}
	withWorker(t, variables, func(s service, take func() *conclavev1.RotationStep) {
		for _, c := range [][2]string{{"verify-full", "verify-full"}, {"disable", "require"}} {
			s.setText("DB_SSLMODE", c[0])
			s.setText("PGSSLROOTCERT", "/ca.pem")
			s.Write(passwordSchedule, `{}`)
			step := take()
			s.expect([]any{step.Arguments["tls"], step.GetTlsCa(), step.GetAsSpelled(), step.Addresses[0].GetTlsCa()}, "["+c[1]+" /ca.pem true /replica.pem]")
		}
	})
}
