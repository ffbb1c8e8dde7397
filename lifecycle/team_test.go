package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/aws"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/engine/ldap"
	"github.com/conclave-secrets/conclave/internal/fault"
)

type teamCaller struct{ *coretest.Stage }

// setUpTeams returns an operator, and the admin of the team web.
func setUpTeams(t testing.TB, full func() bool) (operator, lead teamCaller) {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	operator = teamCaller{coretest.New(t, coretest.Options{Engines: []engine.Engine{database.Engine(), ldap.Engine(), aws.Engine()}, Methods: []engine.Engine{staff, jwt.Engine(), approle.Engine(), userpass.Engine()}, Full: full}).Unseal()}
	operator.write("sys/auth/staff", `{"type": "staff"}`)
	operator.write("sys/teams/web", `{"admins": ["lead"]}`)
	for _, e := range []string{"dev", "prod"} {
		operator.write("secret/metadata/web/shop/"+e+"/config", `{"environment": "`+e+`"}`)
		operator.write("secret/data/web/shop/"+e+"/config", `{"data": {"A": "1", "B": "2"}}`)
	}
	return operator, operator.login(`{"name": "lead"}`)
}

func (c teamCaller) try(verb engine.Verb, at, input string) (proto.Message, error) {
	return c.Do(c.Request(verb, at, &conclavev1.CallRequest{Input: []byte(input)}))
}

func (c teamCaller) write(at, input string) proto.Message {
	c.Helper()
	out, err := c.try(engine.Write, at, input)
	if err != nil {
		c.Fatalf("%s %s: %v", at, input, fault.Detail(err))
	}
	return out
}

func (c teamCaller) rejects(at, input, want string) {
	c.Helper()
	if _, err := c.try(engine.Write, at, input); err == nil || !strings.Contains(err.Error(), want) {
		c.Errorf("%s %s: got %v, want %q", at, input, err, want)
	}
}

func (c teamCaller) login(input string) teamCaller {
	c.Helper()
	s := *c.Stage
	s.Operator, s.Bearer = nil, c.write("auth/staff/login", input).(*conclavev1.LoginResponse).Token
	return teamCaller{&s}
}

func (c teamCaller) policy(name, text string) {
	c.write("sys/policies/acl/"+name, fmt.Sprintf(`{"policy": %q}`, text))
}

func (c teamCaller) reads(want ...string) {
	c.Helper()
	for _, e := range []string{"dev", "prod"} {
		if _, err := c.try(engine.Read, "secret/data/web/shop/"+e+"/config", ""); (err == nil) != slices.Contains(want, e) {
			c.Errorf("reading %s: %v; want access to %v", e, err, want)
		}
	}
}

func wrappedOnly(path string) string {
	return fmt.Sprintf(`path %q { capabilities = ["read"], min_wrapping_ttl = "1m" }`, path)
}

const add, remove = "sys/teams/web/add", "sys/teams/web/remove"

func TestAuthorityIsPerEnvironment(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	lead.write(add, `{"member": "Ann", "role": "admin", "environments": ["dev"]}`)
	ann, bob := operator.login(`{"name": "ann"}`), operator.login(`{"name": "bob"}`)
	ann.reads("dev")
	ann.rejects(add, `{"member": "bob", "role": "viewer", "environments": "dev,staging,prod"}`, "the admin role in web (prod)")
	ann.rejects("sys/teams/web/dev/add", `{"member": "bob", "role": "viewer", "environments": ["prod"]}`, "the path sets")
	ann.rejects(add, `{"member": "bob", "role": "viewer", "environments": ["dev/../prod"]}`, "invalid environment")
	bob.rejects(remove, `{"member": "ann"}`, "your team roles do not allow")
	bob.rejects("sys/teams/none/remove", `{"member": "ann"}`, "your team roles do not allow")
	lead.rejects("sys/teams/web", `{"environments": ["qa"]}`, "your team roles do not allow")
	bob.reads()
	lead.write(add, `{"member": "bob", "role": "viewer", "environments": "dev,staging,prod"}`)
	if r := ann.write(remove, `{"member": "bob"}`).(*conclavev1.MemberReport); len(r.Roles) != 1 || len(r.Remains) != 2 {
		t.Errorf("got %v", r)
	}
	bob.reads("prod")
}

// The most specific rule wins, so a role could defeat a broad limit or reduce a broad grant.
func TestLeadsOnlyAddWhatTheyHold(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	operator.policy("wrapped", wrappedOnly("secret/*"))
	operator.policy("broad", `path "secret/*" { capabilities = ["read", "update"] }`)
	operator.policy("narrow", `path "secret/data/web/shop/prod/config" { capabilities = ["deny"] }`)
	operator.login(`{"name": "ann", "policies": ["wrapped"]}`)
	operator.login(`{"name": "bob", "policies": ["broad"]}`)
	lead.rejects(add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`, "policy wrapped")
	lead.rejects(add, `{"member": "bob", "role": "viewer", "environments": "dev,staging,prod"}`, "policy broad")
	operator.write(add, `{"member": "bob", "role": "viewer", "environments": "dev,staging,prod"}`)
	if r := lead.write(remove, `{"member": "bob"}`); !strings.Contains(fmt.Sprint(r), "policy broad") {
		t.Errorf("got %v", r)
	}
	const eve = `{"member": "eve", "role": "viewer", "environments": "dev,staging,prod"}`
	operator.login(`{"name": "lead", "policies": ["narrow"]}`).rejects(add, eve, "you have less access")
	operator.write("sys/teams/pay", `{"admins": ["eve"]}`)
	operator.write("identity/group/name/team.web.dev.viewer", `{"policies": ["broad"]}`)
	lead.rejects(add, eve, "changed directly")
	operator.write("sys/teams/web", `{"overwrite": true}`)
	lead.write(add, eve)
	id := operator.write("identity/group/name/team.web.dev.viewer", `{}`).(*conclavev1.WriteGroupResponse).Id
	operator.write("identity/group/name/outer", `{"member_group_ids": ["`+id+`"]}`)
	lead.rejects(remove, `{"member": "eve"}`, "another group contains")
	operator.write("identity/group/name/team.web.qa.admin", `{}`)
	operator.rejects("sys/teams/web", `{"environments": ["qa"]}`, "belongs to no team")
}

func TestProviderGroupsAndNames(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	lead.write(add, `{"member": "Engineering", "group": true, "role": "viewer", "environments": ["dev"]}`)
	ann := operator.login(`{"name": "ann", "member_group_ids": ["engineering"]}`)
	ann.reads("dev")
	lead.rejects(remove, `{"member": "ann"}`, "viewer in dev, through the group staff:engineering")
	lead.write("sys/teams/web/dev/remove", `{"member": "staff:engineering", "group": "true"}`) // as a replay sends it
	ann.reads()

	operator.write("sys/auth/sso", `{"type": "jwt"}`)
	operator.write("auth/sso/role/all", `{"role_type": "oidc", "user_claim": "sub", "allowed_redirect_uris": ["http://localhost:8250/oidc/callback"]}`)
	for name, want := range map[string]string{"bob": "sso:bob or staff:bob", "sso:bob@example.com": "user_claim=sub", "staf:bob": "no auth method", "staff:": "specify a name"} {
		lead.rejects(add, `{"member": "`+name+`", "role": "viewer", "environments": "dev,staging,prod"}`, want)
	}
	lead.write(add, `{"member": "sso:00u1", "role": "viewer", "environments": "dev,staging,prod"}`)
	operator.rejects("sys/access/offboard", `{"person": "typo"}`, "nobody has")
}

func TestRemovalsWorkOnAFullDisk(t *testing.T) {
	var full atomic.Bool
	operator, lead := setUpTeams(t, full.Load)
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`)
	ann := operator.login(`{"name": "ann"}`)
	full.Store(true)
	lead.rejects(add, `{"member": "bob", "role": "viewer", "environments": "dev,staging,prod"}`, "full")
	lead.write(remove, `{"member": "ann"}`)
	ann.reads()
	operator.write("sys/access/offboard", `{"person": "lead"}`)
	lead.reads()
}

func TestControlGroupsApplyToAllEnvironmentsAtOnce(t *testing.T) {
	operator, _ := setUpTeams(t, nil)
	operator.write("identity/group/name/security", `{}`)
	operator.policy("approved", `path "sys/teams/web/prod/add" {
  capabilities = ["update"]
  control_group = { factor "security" { identity { group_names = ["security"]
    approvals = 1 } } }
}`)
	out, err := operator.login(`{"name": "lead", "policies": ["approved"]}`).try(engine.Write, add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`)
	if _, done := out.(*conclavev1.MemberReport); done || err != nil && !strings.Contains(err.Error(), "approval") {
		t.Errorf("got %T, %v", out, err)
	}
	operator.login(`{"name": "ann"}`).reads()
}

func TestTeamsBelongToTheirNamespace(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	operator.write("sys/namespaces/eu", `{}`)
	operator.write("eu/sys/mounts/apps", `{"type": "kv-v2"}`)
	operator.write("eu/sys/auth/staff", `{"type": "staff"}`)
	operator.write("eu/sys/teams/web", `{"mount": "apps"}`)
	operator.write("eu/"+add, `{"member": "ann", "role": "admin", "environments": "dev,staging,prod"}`)
	lead.rejects("eu/"+remove, `{"member": "ann"}`, "eu/sys/teams/web/dev/remove")
	operator.login(`{"name": "ann"}`).reads()
}
