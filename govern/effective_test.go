package govern_test

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/ldap"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/transit"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// provider is a directory whose logins use the role "any", which has the policy "claims".
func provider() engine.Engine {
	e := coretest.Directory("provider", false)
	e.Auth.Roles, e.Records = &engine.Roles{Prefix: "role/", Metadata: "role"}, engine.Declare(engine.RestoreWithCluster, "role/*")
	e.Auth.Terms = func(engine.Tx, string) (*engine.Login, error) {
		return &engine.Login{Policies: []string{"claims"}}, nil
	}
	e.Routes = append(e.Routes, engine.Handle(engine.Write, "role/any", "create the role",
		func(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
			call.Tx.Put("role/any", new(engine.Record))
			return in, nil
		}).Affecting(impact.None))
	return e
}

func setUpAccess(t testing.TB) *coretest.Stage {
	s := coretest.New(t, coretest.Options{
		Engines: []engine.Engine{pki.Engine(), transit.Engine()}, Methods: []engine.Engine{approle.Engine(), cert.Engine(), ldap.Engine(), provider()},
	}).Unseal()
	s.Write("sys/auth/approle", `{"type": "approle"}`)
	return s
}

func mountAccessor(s *coretest.Stage, method string) string {
	return regexp.MustCompile(`auth_\w+`).FindString(fmt.Sprint(s.JSON(engine.Read, "sys/auth/"+method, "")["accessor"]))
}

func who(s *coretest.Stage, path string) *conclavev1.AccessWho {
	s.Helper()
	return s.Must(engine.Read, "sys/access/who/"+path, new(conclavev1.AccessWhoRequest)).(*conclavev1.AccessWho)
}

func allow(path, capabilities string) string {
	return fmt.Sprintf("path %q { capabilities = %s }\n", path, asJSON(strings.Fields(capabilities)))
}

// role creates an AppRole with a policy of the same name.
func role(s *coretest.Stage, name, text string) {
	s.Helper()
	s.Policy(name, text)
	s.Write("auth/approle/role/"+name, `{"role_id": %q, "token_policies": [%[1]q]}`, name)
}

// expectAccess compares the grants of all but root with patterns for "IDENTITY [ACCESS] THROUGH;
// CONDITION".
func expectAccess(s *coretest.Stage, path string, want ...string) {
	s.Helper()
	var got []string
	for _, g := range who(s, path).Grants {
		if g.Policy != "root" {
			got = append(got, fmt.Sprintf("%s %s %s; %s", strings.TrimPrefix(g.Identity, "auth/approle/role/"), g.Access, g.Through, g.Condition))
		}
	}
	if !slices.EqualFunc(want, got, func(pattern, line string) bool { return regexp.MustCompile("^" + pattern).MatchString(line) }) {
		s.Errorf("who %s:\n%s\nwant:\n%s", path, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestIndirectAccess(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Secret("db", "web", "prod")
	role(s, "app", allow("secret/data/db", "read"))
	role(s, "deployer", allow("auth/approle/role/app/secret-id", "update"))
	role(s, "launcher", allow("auth/approle/role/deploy*", "read")+allow("auth/approle/role/deployer/secret-id", "update"))
	role(s, "author", allow("sys/policies/acl/auth*", "update"))
	role(s, "parent", allow("auth/token/create", "update")+allow("identity/*", "update")) // neither has sudo
	role(s, "relabeler", allow("secret/metadata/*", "update"))
	s.Policy("dev", allow("secret/data/*", "read")+`environment = "dev"`)
	s.Write("auth/approle/role/relabeler", `{"token_policies": ["relabeler", "dev"]}`)
	expectAccess(s, "secret/data/db",
		`app \[read] role`,
		`author \[read change] can grant access with sys/policies/acl/auth\*`,
		`deployer \[read] can act as auth/approle/role/app with auth/approle/role/app/secret-id`,
		`launcher \[read] can act as auth/approle/role/deployer`,
		`relabeler \[change] role`, // max_versions destroys versions
		`relabeler \[read] can change the secret's environment`)

	s.AppRole("launcher").AppRole("deployer").AppRole("app").JSON(engine.Read, "secret/data/db", "")
	relabeler := s.AppRole("relabeler")
	relabeler.Write("secret/metadata/db", `{"environment": "dev"}`)
	relabeler.JSON(engine.Read, "secret/data/db", "")
}

func TestIssuedCertificatesThatCanLogIn(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Secret("db", "web", "prod")
	s.Policy("db", allow("secret/data/db", "read"))
	s.Write("sys/mounts/pki", `{"type": "pki"}`)
	root := s.Write("pki/root/generate/internal", `{"common_name": "root", "key_type": "ec"}`)
	for _, name := range []string{"web", "mail"} {
		s.Write("pki/roles/"+name, `{"allowed_domains": ["%s.example.com"], "allow_bare_domains": true}`, name)
		role(s, name, allow("pki/issuer/default/sign/"+name, "update"))
	}
	s.Write("sys/auth/cert", `{"type": "cert"}`)
	s.Write("auth/cert/certs/web", `{"certificate": %q, "allowed_common_names": ["web.example.com"], "token_policies": ["db"]}`, root["certificate"])
	expectAccess(s, "secret/db", `web \[read] can act as auth/cert/certs/web with a certificate from pki/issuer/default/sign/web`, `auth/cert/certs/web \[read]`)
	expectAccess(s, fmt.Sprint("pki/issuer/", root["issuer_id"]), `mail \[use]`, `web \[use]`)
}

func TestOnlyExportableKeysAreRead(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Write("sys/mounts/transit", `{"type": "transit"}`)
	s.Write("transit/keys/k", "{}")
	role(s, "exporter", allow("transit/export/+/k/1", "read"))
	role(s, "user", allow("transit/decrypt/*", "update"))
	expectAccess(s, "transit/keys/k", `user \[use]`)
	s.Write("transit/keys/k/config", `{"exportable": true}`)
	expectAccess(s, "transit/keys/k", `exporter \[read]`, `user \[use]`)
}

func TestLoginsThatHaveNotHappened(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Secret("shop/db", "web", "prod")
	s.Write("sys/auth/provider", `{"type": "provider"}`)
	s.Write("auth/provider/role/any", "{}")
	accessor := mountAccessor(s, "provider")
	s.Policy("claims", allow("secret/data/{{identity.entity.aliases."+accessor+".metadata.project}}/*", "read"))
	s.Policy("all", allow("secret/*", "read"))
	group := s.Write("identity/group", `{"name": "sre", "type": "external"}`)["id"]
	s.Write("identity/group-alias", `{"name": "sre", "canonical_id": %q, "mount_accessor": %q}`, group, accessor)
	s.Write("identity/group", `{"name": "staff", "policies": ["all"], "member_group_ids": [%q]}`, group)
	s.Write("sys/auth/ldap", `{"type": "ldap"}`)
	s.Write("auth/ldap/groups/dba", `{"policies": ["all"]}`)
	s.Write("auth/ldap/users/ann", `{"groups": ["dba"]}`)
	expectAccess(s, "secret/shop/db", `auth/ldap/groups/dba \[read]`, `auth/ldap/users/ann \[read]`,
		`auth/provider/role/any \[read] role; if .*metadata.project is "shop"`, `group:sre \[read] group sre in staff`)
}

func TestTokensAreListedWithTheirRemainingPolicies(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Secret("db", "web", "prod")
	role(s, "app", allow("secret/data/db", "read"))
	entity := s.AppRole("app").JSON(engine.Read, "auth/token/lookup-self", "")["entity_id"]
	expectAccess(s, "secret/db", `app \[read]`)
	s.Write("auth/approle/role/app", `{"token_policies": ["other"]}`)
	expectAccess(s, "secret/db")
	s.Write("auth/approle/role/app", `{"token_policies": ["app", "other"]}`)
	expectAccess(s, "secret/db", `app \[read]`, `token:\w+ \[read]`)
	s.Write(fmt.Sprint("identity/entity/id/", entity), `{"disabled": true}`)
	expectAccess(s, "secret/db")
}

func TestCopiesAndApprovals(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Secret("db", "web", "prod")
	role(s, "app", allow("secret/data/db", "read"))
	s.Write("sys/copies/imported", `{"store": "aws", "location": "eu-west-1", "originals": [{"path": "secret/db", "name": "db", "version": "1"}]}`)
	if got := who(s, "secret/db").Copies; len(got) != 1 || !strings.HasPrefix(got[0], "aws eu-west-1 db") {
		t.Errorf("copies: %q", got)
	}
	s.Person("bob")
	s.Write("sys/approval-requirements/secret/db", `{"approvers": ["bob"]}`)
	expectAccess(s, "secret/db", `app \[read] role; with approval`)

	s.Write("sys/mounts/transit", `{"type": "transit"}`)
	s.Write("transit/keys/k", "{}")
	role(s, "user", allow("transit/decrypt/*", "update")+allow("transit/sign/*", "update")+allow("secret/data/db", "update"))
	s.Write("sys/approval-requirements/transit", `{"approvers": ["bob"]}`)
	expectAccess(s, "transit/keys/k", `user \[use] role; with approval`, `user \[use] role; with approval`)
	expectAccess(s, "transit/decrypt/k", `user \[change] role; with approval`)
	expectAccess(s, "secret/db", `app \[read] role; with approval`, `user \[change] role; $`)
}

func TestTenantsDoNotSeeIdentitiesAboveThem(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Write("sys/namespaces/team", "{}")
	role(s, "outer", allow("team/secret/*", "read"))
	role(s, "unrelated", allow("secret/*", "read"))
	team := *s
	team.Namespace = "team"
	team.Write("sys/mounts/secret", `{"type": "kv-v2"}`)
	team.Write("sys/auth/approle", `{"type": "approle"}`)
	team.Secret("db", "web", "prod")
	role(&team, "inner", allow("secret/*", "read")+allow("sys/access/*", "read"))
	expectAccess(s, "team/secret/db", `outer `, `inner `)
	expectAccess(&team, "secret/db", `outer `, `inner `)
	if got := who(team.AppRole("inner"), "secret/db"); len(got.Grants) != 1 || !strings.Contains(got.NotCovered[0], "parent") {
		t.Errorf("the tenant sees %v", got)
	}
}

func TestCrossingsAndExceptions(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	s.Secret("a", "web", "dev")
	s.Secret("b", "web", "Prod")
	s.Secret("c", "web", "prod")
	role(s, "prod", allow("secret/data/b", "read")+allow("secret/data/c", "read"))
	role(s, "wide", allow("secret/data/a*", "read")+allow("auth/approle/role/prod/secret-id", "update"))
	check := func(want string) {
		t.Helper()
		got := ""
		for _, c := range s.Must(engine.Read, "sys/access/crossings", new(conclavev1.AccessCrossingsRequest)).(*conclavev1.AccessCrossings).Crossings {
			if !c.Administrator && c.Exception == nil {
				got += fmt.Sprint(c.Identity, c.Environments)
			}
		}
		if got != want {
			t.Errorf("crossings: %q, want %q", got, want)
		}
	}
	alice, bob, carol := s.Person("alice"), s.Person("bob"), s.Person("carol")
	id := alice.Write("sys/access/exceptions", `{"identity": "wide", "environments": ["dev", "prod"], "reason": "r", "approvers": ["alice", "bob"], "expires": %q}`,
		s.Node.Clock.Add(time.Hour).Format(time.RFC3339))["id"]
	approve := fmt.Sprint("sys/access/exceptions/", id, "/approve")
	for i, other := range []*coretest.Stage{s, alice, carol} {
		if _, err := other.Try(engine.Write, approve, ""); !fault.Is(err, fault.Denied) {
			t.Errorf("approval by caller %d: %v", i, err)
		}
	}
	check("auth/approle/role/wide[dev prod]")
	bob.Write(approve, "{}")
	check("")
	s.Secret("a2", "web", "staging")
	check("auth/approle/role/wide[dev prod staging]")
	s.Secret("a2", "web", "dev")
	s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
	check("auth/approle/role/wide[dev prod]")
}

func TestPagesHaveEveryGrantOnce(t *testing.T) {
	t.Parallel()
	s := setUpAccess(t)
	for _, name := range []string{"a", "b", "c"} {
		s.Secret(name, "web", "prod")
		role(s, name, allow("secret/*", "read"))
	}
	for path, format := range map[string]string{"who/secret/a": `{"limit": %d, "after": %q}`, "what": `{"identity": "a", "limit": %d, "after": %q}`} {
		var paged []any
		for after, more := "", true; more; more = after != "" {
			page := s.JSON(engine.Read, "sys/access/"+path, fmt.Sprintf(format, 2, after))
			paged = append(paged, page["grants"].([]any)...)
			after, _ = page["next_after"].(string)
		}
		if whole := s.JSON(engine.Read, "sys/access/"+path, fmt.Sprintf(format, 0, ""))["grants"]; len(paged) < 3 || fmt.Sprint(whole) != fmt.Sprint(paged) {
			t.Errorf("%s in pages: %v, want %v", path, paged, whole)
		}
	}
}
