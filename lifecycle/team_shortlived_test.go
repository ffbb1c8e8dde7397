package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

const renew = "sys/leases/renew"

func (c teamCaller) lease(environment string) *conclavev1.Lease {
	c.Helper()
	out, err := c.try(engine.Read, "db/creds/web."+environment+".shop", "")
	if err != nil {
		c.Fatal(err)
	}
	return out.(*conclavev1.Leased).Lease
}

func naming(l *conclavev1.Lease) string { return `{"lease_id": "` + l.Id + `"}` }

func TestLeasesDependOnAccess(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	pg := dbtest.PostgreSQL(t)
	defer operator.RunJobs("leases", "intents")()
	operator.write("sys/mounts/db", `{"type": "database"}`)
	operator.write("db/config/shop", fmt.Sprintf(`{"plugin_name": "postgresql", "allowed_roles": "*", "username": %q, "password": %q,
		"connection_url": "postgresql://{{username}}:{{password}}@%s/postgres?sslmode=disable"}`, pg.User, pg.Password, pg.Address()))
	for _, role := range []string{"web.dev.shop", "web.prod.shop", "web.qa.shop", "website.dev.shop"} {
		operator.write("db/roles/"+role, `{"db_name": "shop", "default_ttl": "1h", "creation_statements": "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"}`)
	}
	accounts := func(want int) {
		t.Helper()
		if rows, err := pg.Query(pg.User, pg.Password, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'"); err != nil || len(rows) != want {
			t.Fatalf("the accounts are %v (%v), want %d", rows, err, want)
		}
	}
	denied := func(c teamCaller) {
		t.Helper()
		if _, err := c.try(engine.Read, "db/creds/web.dev.shop", ""); err == nil {
			t.Fatal("an account was issued")
		}
	}

	// A renewal did not check the holder's access. It does so only after the team opts in.
	operator.policy("job", `path "db/creds/*" { capabilities = ["read"] }`)
	job := operator.login(`{"name": "job", "policies": ["job"]}`)
	first := job.lease("dev")
	operator.policy("job", `path "db/creds/*" { capabilities = ["update"] }`)
	job.write(renew, naming(first))
	denied(lead)
	listed := operator.write("sys/teams/web", `{"short_lived": true}`).(*conclavev1.WriteTeamResponse).ShortLivedRoles
	if !slices.Equal(listed, []string{"db/creds/web.dev.shop", "db/creds/web.prod.shop"}) {
		t.Errorf("the listed roles are %v", listed)
	}
	operator.write("sys/teams/web", `{}`)
	job.rejects(renew, naming(first), "no longer has access")
	operator.rejects(renew, naming(first), "no longer has access")

	operator.policy("job", fmt.Sprintf("path \"db/creds/*\" {\ncapabilities = [\"read\"]\nexpiration = %q\n}", operator.Node.Now().Add(10*time.Minute).Format(time.RFC3339)))
	for _, l := range []*conclavev1.Lease{job.lease("dev"), job.write(renew, naming(first)).(*conclavev1.Leased).Lease} {
		if l.Ttl > 600 {
			t.Errorf("a lease of %d seconds outlasts its rule", l.Ttl)
		}
		lead.write("sys/leases/revoke/"+l.Id, "")
	}
	accounts(0)

	lead.write(add, `{"member": "ann", "role": "admin", "environments": "dev,staging,prod"}`)
	lead.write(add, `{"member": "engineers", "group": true, "role": "developer", "environments": "dev,staging,prod"}`)
	ann, bob := operator.login(`{"name": "ann"}`), operator.login(`{"name": "bob", "member_group_ids": ["engineers"]}`)
	for _, c := range []teamCaller{lead, ann, bob} {
		c.lease("dev")
		c.write(renew, naming(c.lease("prod")))
	}
	for range 50 { // more than the removal's own transaction takes
		bob.lease("dev")
	}
	for _, step := range []struct {
		path, input   string
		revoked, left int
	}{
		{remove, `{"member": "engineers", "group": true}`, 52, 4},
		{add, `{"member": "ann", "role": "developer", "environments": "dev,staging,prod"}`, 0, 4},
		{remove, `{"member": "ann", "dry_run": true}`, 2, 4},
		{add, `{"member": "ann", "role": "viewer", "environments": ["dev"]}`, 1, 3},
	} {
		if n := lead.write(step.path, step.input).(*conclavev1.MemberReport).RevokedLeases; int(n) != step.revoked {
			t.Errorf("%s revoked %d leases, want %d", step.input, n, step.revoked)
		}
		accounts(step.left)
	}
	denied(ann)
	if n := operator.write("sys/access/offboard", `{"person": "ann"}`).(*conclavev1.MemberReport).RevokedLeases; n != 1 {
		t.Errorf("offboarding revoked %d leases", n)
	}
	accounts(2)
	operator.write("sys/teams/web", `{"short_lived": false}`)
	accounts(0)
	denied(lead)
}

func TestReportsListSessions(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	operator.write("sys/teams/web", `{"short_lived": true}`)
	operator.write("identity/oidc/config", `{"issuer": "https://conclave.example.com"}`)
	operator.write("identity/oidc/role/web.dev.cloud", `{"key": "default"}`)
	lead.write(add, `{"member": "ann", "role": "admin", "environments": "dev,staging,prod"}`)
	operator.login(`{"name": "ann"}`).write("identity/oidc/issue/web.dev.cloud", "")
	if _, err := operator.try(engine.Delete, "identity/oidc/role/web.dev.cloud", ""); err != nil {
		t.Fatal(err)
	}
	expect := func(listed bool, path, input string) {
		t.Helper()
		if report := fmt.Sprint(operator.write(path, input)); strings.Contains(report, "role:web.dev.cloud") != listed || strings.Contains(report, "not_covered") != (path == remove) {
			t.Errorf("the report for %s is %s", input, report)
		}
	}
	expect(false, add, `{"member": "ann", "role": "developer", "environments": "dev,staging,prod"}`)
	expect(false, add, `{"member": "ann", "role": "viewer", "environments": ["prod"]}`)
	expect(true, add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`)
	expect(true, remove, `{"member": "ann"}`)
}
