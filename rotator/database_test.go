package rotator

import (
	"crypto/rand"
	"strconv"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestDatabaseStepsCanBeRepeated(t *testing.T) {
	type product struct {
		start func(testing.TB, ...dbtest.Option) *dbtest.Server
		kind  string
		dual  bool
		setup []string
	}
	const user = "CREATE USER shop IDENTIFIED BY 'o''ld'"
	products := map[string]product{
		"PostgreSQL": {dbtest.PostgreSQL, "postgresql", false, []string{"CREATE ROLE shop LOGIN PASSWORD 'o''ld'"}},
		"MariaDB":    {dbtest.MariaDB, "mysql", false, []string{user}},
	}
	if !testsize.Short() {
		mySQL := func(t testing.TB, _ ...dbtest.Option) *dbtest.Server { return dbtest.MySQL(t) }
		products["MySQL"] = product{mySQL, "mysql", false, []string{user + " PASSWORD REQUIRE CURRENT"}}
		products["MySQL with two passwords"] = product{mySQL, "mysql", true, []string{user, "GRANT APPLICATION_PASSWORD_ADMIN ON *.* TO shop"}}
	}
	for name, p := range products {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := p.start(t)
			db.Exec(p.setup...)
			with := func(step string) database {
				arguments := map[string]string{"kind": p.kind, "host": db.Host, "port": strconv.Itoa(db.Port), "user": "shop"}
				d, _ := newDatabase(&conclavev1.RotationStep{Rotator: Database, Step: step, Arguments: arguments}, "here")
				return d
			}
			old, next := Credential{Value: "o'ld"}, Credential{Value: "a-1" + rand.Text()}
			r := Request{Current: old, Proposed: next}
			take := func(step string, oldWorks, nextWorks bool) {
				t.Helper()
				for range 2 {
					o, err := Perform(t.Context(), with(step), step, r)
					_, oldErr := db.Query("shop", old.Value, "SELECT 1")
					_, nextErr := db.Query("shop", next.Value, "SELECT 1")
					if err != nil || (oldErr == nil) != oldWorks || (nextErr == nil) != nextWorks || o.OldRejected != (!oldWorks && step != "set") {
						t.Fatalf("%s: %+v, %v; old: %v; new: %v", step, o, err, oldErr, nextErr)
					}
				}
			}
			take("create", true, false)
			take("undo", true, false)
			take("set", p.dual, true)
			take("undo", true, false)
			take("set", p.dual, true)
			take("test", p.dual, true)
			r = Request{Current: next, Former: old}
			take("finish", false, true)
			if facts, err := with("check").(inPlace).logIn(t.Context(), 0, next); err != nil || facts.Administrative {
				t.Errorf("%+v, %v", facts, err)
			}
		})
	}
}
