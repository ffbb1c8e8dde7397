package lifecycle_test

import (
	"fmt"
	"net/http/httptest"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/aws"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/reference"
)

const (
	shopRole, awsRole  = "database/creds/web.dev.shop", "aws/creds/web.dev.s3"
	tlsRole, tokenRole = "pki/issue/web.dev.tls", "identity/oidc/issue/web.dev.cloud"
)

// newServiceWithRoles has no database and no AWS account, so issuing a credential would fail.
func newServiceWithRoles(t *testing.T) service {
	t.Parallel()
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	s := service{scenario.New(t, staff, database.Engine(), aws.Engine(), pki.Engine()).Unseal()}
	noDatabase := httptest.NewServer(nil)
	t.Cleanup(noDatabase.Close)
	s.MountPKI()
	s.Write("sys/mounts/database", `{"type": "database"}`)
	s.Write("sys/mounts/aws", `{"type": "aws"}`)
	s.Write("database/config/shop", `{"plugin_name": "postgresql", "connection_url": "postgresql://{{username}}:{{password}}@%s/shop",
		"username": "u", "password": "p", "verify_connection": false, "allowed_roles": "*"}`, noDatabase.Listener.Addr())
	for _, name := range []string{"web.dev.shop", "web.prod.shop"} {
		s.Write("database/roles/"+name, `{"db_name": "shop", "default_ttl": "2h", "max_ttl": "720h", "creation_statements": "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"}`)
	}
	s.Write("aws/roles/web.dev.s3", `{"credential_type": "assumed_role", "role_arns": "arn:aws:iam::123456789012:role/s3"}`)
	s.Write("pki/roles/web.dev.tls", `{"allowed_domains": "example.com", "allow_subdomains": true, "ttl": "3h"}`)
	s.Write("identity/oidc/config", `{"issuer": "https://conclave.example.com"}`)
	s.Write("identity/oidc/role/web.dev.cloud", `{"key": "default", "client_id": "cloud"}`)
	s.Write("sys/teams/web", `{"short_lived": true}`)
	s.Write("sys/services/web/orders", `{}`)
	return s
}

func fromRole(name, role, value string) string {
	return fmt.Sprintf(`{"grant": true, "set": [{"name": %q, "from": %q, "value": %q}]}`, name, role, value)
}

func TestRolesAreCheckedAndGrantedWithoutIssuing(t *testing.T) {
	s := newServiceWithRoles(t)
	developer := s.holding("developer")
	policy := func() any { return s.Op(engine.Read, "sys/policies/acl/app.web.orders.dev", "") }
	developer.Write(dev, `{"set": [{"name": "URL", "value": "postgres://shop:example@db/orders_production_v2"}]}`)
	developer.Write(dev+"/leaked", `{"names": "URL"}`)
	developer.Rejects(engine.Write, dev, `{"set": [{"name": "URL", "from": "`+shopRole+`"}]}`, "grant=true")
	s.expect(developer.Op(engine.Write, dev, fromRole("URL", shopRole, "")), "within 30d", "within 2h", "SET ROLE", "URL has leaked")
	s.expect(developer.Op(engine.Write, dev, fromRole("AWS", awsRole, "")), "added:[AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN]", "within 1h")
	s.expect(developer.Op(engine.Write, dev, fromRole("TLS_KEY_FILE", tlsRole+"?common_name=a.example.com&alt_names=b.example.com,c.example.com&ttl=90m", "")),
		"added:[TLS_CA_FILE TLS_CERT_FILE TLS_KEY_FILE]", "within 1h30m")
	s.expect(developer.Op(engine.Write, dev, fromRole("AWS_WEB_IDENTITY_TOKEN_FILE", tokenRole, "")), "subject:role:web.dev.cloud", "audience:cloud", "SDKs prefer")
	s.expect(policy(), `"`+shopRole, "revoke/"+shopRole+"/*", "revoke/"+awsRole+"/*", tlsRole, tokenRole, "!revoke/"+tlsRole)

	s.expect(developer.Op(engine.Read, dev, ""), "from:"+shopRole, "file:true", "!status", "!setting", "!oldest", fmt.Sprint([]string{awsRole, shopRole, tokenRole, tlsRole}))
	s.expect(developer.Op(engine.Read, dev+"/variables/TLS_KEY_FILE", ""), tlsRole)
	s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "URL comes from the role", "!would not start")
	s.expect(s.holding("viewer").Op(engine.Read, dev, ""), "not-checked", "developers and admins", "roles:[]")
	s.Rejects(engine.Write, prod, `{"from": "dev", "promote": "URL"}`, "--from database/creds/web.prod.shop --service")
	s.Rejects(engine.Write, dev+"/leaked", `{"names": "URL"}`, "no stored value")
	s.Rejects(engine.Read, "sys/apps/web/orders/dev/rotations/URL", "", "needs no rotation")

	s.expect(developer.Write(dev, `{"rollback": 1}`), "URL has a leaked value")
	s.expect(policy(), `!"`+shopRole, "revoke/"+shopRole+"/*", "!"+tlsRole, "!"+tokenRole)
	s.Write("sys/teams/web", `{"short_lived": false}`)
	developer.Rejects(engine.Write, dev, `{"rollback": 5, "grant": true}`, "--short-lived")
	s.Rejects(engine.Write, dev, `{"rollback": 5}`, "grant=true")
	s.Write(dev, `{"rollback": 5, "grant": true}`)
	s.Op(engine.Delete, "sys/apps/web/orders/dev", "")
	s.Write("sys/services/web/orders", `{}`)
	s.expect(policy(), `"`+shopRole, "revoke/"+shopRole+"/*", tokenRole)
	for _, path := range []string{"database/roles/web.dev.shop", "pki/roles/web.dev.tls", "identity/oidc/role/web.dev.cloud", "sys/mounts/database"} {
		s.Rejects(engine.Delete, path, "", "web/orders (dev) would no longer start")
	}
	s.Op(engine.Delete, config, "")
	s.Op(engine.Delete, "database/roles/web.dev.shop", "")
	s.Must(engine.Write, "secret/undelete/web/orders/dev/config", new(conclavev1.VersionsRequest))
	s.expect(s.Op(engine.Read, dev, ""), "status:broken", "the role does not exist")
}

func (s service) holding(role string) *scenario.Stage {
	return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{teams.RoleName("web", "dev", role)}}).Token)
}

func TestUnusableRolesChangeNothing(t *testing.T) {
	s := newServiceWithRoles(t)
	ref := func(text string) string {
		return fmt.Sprintf(`{"grant": true, "set": [{"name": "X", "reference": true, "value": %q}]}`, text)
	}
	for input, want := range map[string]string{
		fromRole("X", "database/creds/web.prod.shop", "pg://db"):                               "same team and environment",
		fromRole("X", shopRole+"/x", "pg://db"):                                                "same team and environment",
		fromRole("X", shopRole+"s", "pg://db"):                                                 "does not exist",
		fromRole("X", shopRole+"?ttl=1h", "pg://db"):                                           "only certificates",
		fromRole("X", "database/roles/web.dev.shop", ""):                                       "database/creds/ROLE",
		fromRole("X", shopRole, ""):                                                            "has no URL",
		fromRole("X", shopRole, "jdbc:postgresql://db/shop"):                                   "has no URL",
		fromRole("X", shopRole, "pg://u:a@b/c@db/shop"):                                        "has no URL",
		fromRole("X", shopRole, "pg://db/shop?user=old"):                                       "has no URL",
		fromRole("X", awsRole, "value"):                                                        "omit its value",
		fromRole("X", tlsRole, ""):                                                             "?common_name=",
		fromRole("X", tlsRole+"?common_name=example.org", ""):                                  "not allowed",
		fromRole("X", tlsRole+"?common_name=a.example.com&format=der", ""):                     "only certificates",
		fromRole("X", tlsRole+"?common_name=a.example.com&ttl=soon", ""):                       "ttl",
		ref("${" + shopRole + "#database_url}"):                                                "only password, username",
		ref("${" + tokenRole + "#token}"):                                                      "--file",
		ref("${secret/web/shared/dev/db?ttl=1#password}"):                                      "only certificates",
		`{"set": [{"name": "AWS", "from": "` + awsRole + `"}, {"name": "AWS_SESSION_TOKEN"}]}`: "AWS_SESSION_TOKEN",
	} {
		s.Rejects(engine.Write, dev, input, want)
	}
	s.expect(s.Op(engine.Read, dev, ""), "version:0")
}

func TestARoleReplacesOnlyTheLoginOfAURL(t *testing.T) {
	s := newServiceWithRoles(t)
	const login = "${" + shopRole + "#username|url}:${" + shopRole + "#password|url}@"
	for url, want := range map[string]string{
		"pg://db/shop?sslmode=require":   "pg://" + login + "db/shop?sslmode=require",
		"mongodb+srv://u:a@b#c@one,two/": "mongodb+srv://" + login + "one,two/",
		"redis://:p@[::1]:6379/${PORT}":  "redis://" + login + "[::1]:6379/$${PORT}",
	} {
		for _, given := range []string{url, ""} {
			s.Op(engine.Write, dev, fromRole("URL", shopRole, given))
			if got := reference.Text(s.Must(engine.Read, config, new(conclavev1.GetRequest)).(*conclavev1.GetResponse).References[0]); got != want {
				t.Errorf("%s became %s", url, got)
			}
		}
	}
}

func TestAFileKeepsItsMarkAndItsAge(t *testing.T) {
	s := newService(t)
	const unmark = `{"set": [{"name": "KEY_FILE", "keep_value": true, "file": false}]}`
	info := func(environment string) map[string]any {
		return s.Op(engine.Read, environment+"/variables/KEY_FILE", "")["variable"].(map[string]any)
	}
	s.Rejects(engine.Write, dev, unmark, "has no variable")
	s.Write(dev, `{"set": [{"name": "KEY_FILE", "value": "one", "file": true}]}`)
	s.expect(s.Write(dev, `{"set": [{"name": "KEY_FILE", "value": "two"}]}`), "stays a file, and the value is its contents")
	s.Op(engine.Patch, config, `{"data": {"KEY_FILE": "three"}}`)
	s.expect(s.Write(dev, `{"set": [{"name": "KEY_FILE", "value": "/a/path"}], "keep_references": true}`), "skipped KEY_FILE")
	s.Write(prod, `{"from": "dev", "promote": "KEY_FILE"}`)
	s.expect(info(prod), "file:true", "kind:credential", "reference:false")
	s.Rejects(engine.Write, config, `{"data": {"PORT": "1"}}`, "is a file")
	s.Rejects(engine.Write, dev, `{"set": [{"name": "X", "reference": true, "value": "${KEY_FILE}"}]}`, "which is a file")

	s.Write(dev+"/leaked", `{"names": "KEY_FILE"}`)
	oldest := info(dev)["oldest"]
	s.Advance(time.Minute)
	s.expect(s.Write(dev, unmark), "changed:[KEY_FILE]")
	s.expect(info(dev), "!file:", "status:leaked")
	s.Write(dev, `{"restore": "KEY_FILE"}`)
	s.expect(info(dev), "file:true", "status:leaked", fmt.Sprint("oldest:", oldest))
	s.expect(s.literals(0), `"KEY_FILE":"three"`)
	if s.Write(dev, `{"unset": "KEY_FILE"}`); s.references(0) != 0 {
		t.Error("the mark outlasted its variable")
	}
}

func TestRolesAndFilesCanBeProposed(t *testing.T) {
	o := office{service: newServiceWithRoles(t)}
	o.Write("sys/auth/staff", `{"type": "staff"}`)
	o.lead = o.service
	lead, dana := o.join("lead", "admin", "prod"), o.join("dana", "developer", "dev")
	lead.store(prod, "URL", "pg://shop:example@private-host/shop")
	dana.Write(dev, `{"set": [{"name": "KEY_FILE", "value": "contents", "file": true}]}`)

	at := dana.propose(`{"from": "dev", "promote": ["KEY_FILE"], "set": [{"name": "URL", "from": "database/creds/web.prod.shop"}]}`)
	o.expect(dana.review(at), "PRESENT-ADDRESS", "!private-host", "!contents")
	o.expect(lead.review(at), "@private-host/shop", "default_ttl of 24h", "becomes a file", "!contents", "!example")
	lead.Write(at+"/apply", `{"grant": true}`)
	o.expect(lead.Op(engine.Read, prod, ""), "file:true", "from:database/creds/web.prod.shop")

	at = dana.propose(`{"set": [{"name": "KEY_FILE", "keep_value": true, "file": false}]}`)
	o.expect(lead.review(at, "KEY_FILE"), "no longer a file", "!contents")
	lead.Write(at+"/apply", `{}`)
	o.expect(lead.Op(engine.Read, prod, ""), "name:KEY_FILE", "!file:true")
}

func TestRoleNeedsItsConnection(t *testing.T) {
	s := newServiceWithRoles(t)
	s.Write(dev, "%s", fromRole("URL", shopRole, "pg://db"))
	s.Write("database/config/shop", `{"allowed_roles": "web.prod.*", "verify_connection": false}`)
	s.holding("developer").Rejects(engine.Write, dev, fromRole("X", shopRole, "pg://db"), "allowed_roles")
	s.expect(s.Op(engine.Read, dev, ""), "status:broken")
	s.expect(s.Write("sys/apps/web/orders/dev/check", `{}`), "allowed_roles")
	s.Write(dev, `{"set": [{"name": "PORT", "value": "80"}]}`)
	s.expect(s.Op(engine.Read, "sys/policies/acl/app.web.orders.dev", ""), `"`+shopRole)
	s.Write("database/roles/web.dev.shop", `{"db_name": "typo"}`)
	s.Rejects(engine.Write, dev, fromRole("X", shopRole, "pg://db"), "db_name")
}

func TestTermsMentionTheCache(t *testing.T) {
	s := newServiceWithRoles(t)
	s.expect(s.Op(engine.Write, dev, fromRole("URL", shopRole, "pg://db")), "notes:[]", "Each program gets its own database account", "!cache")
	s.Write("sys/apps/web/orders/dev/cache", `{"max_age_seconds": 86400}`)
	s.expect(s.Op(engine.Write, dev, fromRole("TOKEN", tokenRole, "")), "cannot start during an outage")
}
