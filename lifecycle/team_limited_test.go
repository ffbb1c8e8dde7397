package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

const addLimited = "sys/teams/web/add-limited"

func TestLimitedRoleFollowsReferences(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	const variables, target = "sys/variables/web/orders/dev", "secret/data/web/shared/dev/db"
	const refer = `{"grant": true, "dry_run": %t, "set": [{"name": "DB", "reference": true, "value": "${secret/web/shared/dev/db#password}"}]}`
	lead.write("sys/services/web/orders", `{}`)
	lead.write(target, `{"data": {"password": "x"}}`)
	lead.write(addLimited, `{"member": "carl", "role": "developer", "environments": "dev", "service": "orders"}`)
	carl := operator.login(`{"name": "carl"}`)
	readsTarget := func(want bool) {
		t.Helper()
		if _, err := carl.try(engine.Read, target, ""); (err == nil) != want {
			t.Fatalf("reading the target: %v, want access: %t", err, want)
		}
	}
	carl.reads()
	carl.rejects(variables, fmt.Sprintf(refer, false), "cannot read")
	if plan := fmt.Sprint(lead.write(variables, fmt.Sprintf(refer, true))); !strings.Contains(plan, "staff:carl") {
		t.Errorf("the plan does not name the member: %s", plan)
	}
	readsTarget(false)
	lead.write(variables, fmt.Sprintf(refer, false))
	operator.write("sys/teams/web", `{}`)
	readsTarget(true)
	carl.reads()
	lead.JSON(engine.Delete, "sys/apps/web/orders/dev", "")
	readsTarget(false)
	lead.write("sys/services/web/orders", `{}`)
	readsTarget(true)
	carl.write(variables, `{"unset": ["DB"]}`)
	readsTarget(false)
	operator.policy("wrapped", wrappedOnly("secret/data/web/shared/*"))
	operator.login(`{"name": "carl", "policies": ["wrapped"]}`)
	lead.rejects(variables, fmt.Sprintf(refer, false), "policy wrapped")
	operator.write("sys/access/offboard", `{"person": "carl"}`)
	lead.write(variables, fmt.Sprintf(refer, false))
}

func TestLimitedRoleAddsToAPermanentOne(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	const key, value = "secret/data/web/shop/prod/key", `{"data": {"k": "v"}}`
	const minute = `{"member": "ann", "role": "developer", "environments": "prod", "ttl_seconds": 60}`
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`)
	ann := operator.login(`{"name": "ann"}`)
	ann.rejects(addLimited, strings.Replace(minute, "60", `60, "dry_run": true`, 1), "admin role in web (prod)")
	lead.rejects(addLimited, strings.Replace(minute, "developer", "admin", 1), "developer")
	lead.rejects(addLimited, strings.Replace(minute, "60", `60, "service": "+"`, 1), "no service")
	for _, end := range []func(){
		func() { operator.Node.Clock = operator.Node.Clock.Add(time.Minute) },
		func() { lead.write(remove, `{"member": "ann", "service": "*"}`) },
		func() { lead.write(add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`) },
	} {
		lead.write(addLimited, minute)
		ann.write(key, value)
		end()
		ann.rejects(key, value, "requires the developer role in web (prod), which lead can give you")
		ann.reads("dev", "prod")
	}
	if _, err := operator.login(`{"name": "eve"}`).try(engine.Write, key, value); strings.Contains(err.Error(), "lead") {
		t.Errorf("an outsider learns the admins: %v", err)
	}
}

func TestLimitedRoleIssuesOnlyAfterOptIn(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	pg := dbtest.PostgreSQL(t)
	defer operator.RunJobs("leases", "intents")()
	operator.write("sys/mounts/db", `{"type": "database"}`)
	operator.Write("db/config/shop", `{"plugin_name": "postgresql", "allowed_roles": "*", "connection_url": %q, "username": %q, "password": %q}`,
		strings.Replace(pg.URL("u", "p", "postgres"), "u:p", "{{username}}:{{password}}", 1), pg.User, pg.Password)
	operator.write("db/roles/web.dev.shop", `{"db_name": "shop", "default_ttl": "1h", "creation_statements": "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"}`)
	lead.write("sys/services/web/orders", `{}`)
	operator.write("sys/variables/web/orders/dev", `{"grant": true, "set": [{"name": "URL", "from": "db/creds/web.dev.shop", "value": "postgres://db/shop"}]}`)
	give := func(role string, seconds int) (revoked uint32) {
		in := fmt.Sprintf(`{"member": "carl", "role": %q, "environments": "dev", "service": "orders", "ttl_seconds": %d}`, role, seconds)
		return lead.write(addLimited, in).(*conclavev1.MemberReport).RevokedLeases
	}
	give("developer", 600)
	carl := operator.login(`{"name": "carl"}`)
	carl.Rejects(engine.Read, "db/creds/web.dev.shop", "", "your team roles do not allow")
	operator.write("sys/teams/web", `{"short_lived": true}`)
	carl.Rejects(engine.Read, "db/creds/web.dev.other", "", "requires the developer role")
	if l := carl.lease("dev"); l.Ttl > 600 {
		t.Errorf("a lease of %d seconds outlasts the role", l.Ttl)
	}
	if longer, shorter := give("developer", 900), give("developer", 60); longer != 0 || shorter != 1 {
		t.Errorf("a longer role revoked %d leases, and a shorter one %d", longer, shorter)
	}
	give("viewer", 60)
	carl.Rejects(engine.Read, "db/creds/web.dev.shop", "", "requires the developer role")
}

func TestLimitedRoleTakesNothingAway(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	const one = `{"member": %q, "role": "viewer", "environments": %q, "service": "orders"}`
	lead.write("sys/services/web/orders", `{}`)
	lead.write(add, `{"member": "staff", "group": true, "role": "developer", "environments": "dev"}`)
	lead.write(addLimited, fmt.Sprintf(one, "ann", "dev"))
	operator.login(`{"name": "ann", "member_group_ids": ["staff"]}`).write("secret/data/web/orders/dev/config", `{"data": {"A": "1"}}`)
	operator.login(`{"name": "ann"}`).rejects("secret/data/web/orders/dev/config", `{"data": {"A": "2"}}`, "the developer role in web (dev)")
}

// Extending a role without repeating its service gave all services.
func TestLimitedRoleKeepsItsLimits(t *testing.T) {
	t.Parallel()
	_, lead := setUpTeams(t, nil)
	const carl = `{"member": "carl", "role": "viewer", "environments": "dev"`
	lead.write("sys/services/web/orders", `{}`)
	lead.write(addLimited, carl+`, "service": "orders", "ttl_seconds": 600}`)
	lead.rejects(addLimited, carl+`, "service": "orders"}`, "drop a limit")
	lead.rejects(addLimited, carl+`, "ttl_seconds": 900}`, "drop a limit")
	lead.write(remove, `{"member": "carl"}`)
	lead.write(addLimited, carl+`, "ttl_seconds": 900}`)
	lead.rejects(addLimited, carl+`, "service": "orders"}`, "drop a limit")
}
