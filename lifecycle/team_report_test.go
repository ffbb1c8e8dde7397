package lifecycle_test

import (
	"crypto/rand"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (c teamCaller) reports(at, input string, parts ...string) {
	c.Helper()
	r := c.write(at, input).(*conclavev1.MemberReport)
	got := fmt.Sprint("revoked ", r.RevokedEnrollmentTokens, r.Remains, r.NotCovered)
	for _, s := range r.Read {
		got += fmt.Sprint(" ", s.Environment, s.Fields)
		if s.Uncertain {
			got += "?"
		}
		got += strings.Join(s.UsedBy, ",")
	}
	for _, part := range parts {
		if text, absent := strings.CutPrefix(part, "!"); strings.Contains(got, text) == absent {
			c.Errorf("want %q in %s", part, got)
		}
	}
}

const shopPath, annDryRun = "sys/apps/web/shop/prod", `{"member": "ann", "dry_run": true}`

func TestAdminThroughAGroupLeaves(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	operator.write("sys/auth/approle", `{"type": "approle"}`)
	lead.write(add, `{"member": "ops", "group": true, "role": "admin", "environments": "dev,staging,prod"}`)
	ann := operator.login(`{"name": "ann", "member_group_ids": ["ops"]}`)
	lead.write(shopPath, `{"identity": "cert", "addresses": ["localhost:8200"]}`)
	lead.write(shopPath+"/credential", `{}`)
	lead.write(shopPath+"/identities/job", `{"identity": "approle"}`)
	ann.write(shopPath+"/credential", `{}`)
	ann.write(shopPath+"/identities/job/credential", `{}`)
	lead.reports(remove, annDryRun, "revoked 0", "an enrollment token by")
	lead.rejects(remove, `{"member": "ann"}`, "admin in prod")
	lead.reports(remove, `{"member": "ops", "group": true}`, "revoked 1")
	lead.reports(remove, annDryRun, "--env prod --id job")
	operator.reports("sys/access/offboard", `{"person": "ann"}`, "--id job")
	lead.Must(engine.Delete, shopPath+"/identities/job", new(conclavev1.RemoveAppRequest))
	lead.write(shopPath+"/identities/job", `{"identity": "approle"}`)
	lead.write(shopPath+"/identities/job/credential", `{}`)
	lead.reports(remove, annDryRun, "!--id job")
}

func TestMembersCannotPassARoleOn(t *testing.T) {
	operator, _ := setUpTeams(t, nil)
	operator.policy("tokens", `path "auth/token/create*" { capabilities = ["update"] }
path "sys/enrollment/tokens" { capabilities = ["update"] }`)
	lead := operator.login(`{"name": "lead", "policies": ["tokens"]}`)
	const role = `"policies": ["team.web.prod.admin"]}`
	lead.rejects(shopPath, `{"identity": "cert", `+role, "only an operator")
	operator.write(shopPath, `{"identity": "cert", `+role)
	lead.rejects(shopPath+"/identities/x", `{"identity": "cert", `+role, "only an operator")
	lead.rejects(shopPath+"/credential", `{}`, "only an operator")
	lead.rejects("sys/enrollment/tokens", `{"name": "x", `+role, "sudo")
	lead.rejects("auth/token/create", `{`+role, "polic")
	lead.rejects("auth/token/create-orphan", `{`+role, "polic")
}

func TestReportFollowsReferencesAndPromotions(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	const dev, prod = "sys/variables/web/shop/dev", "sys/variables/web/shop/prod"
	lead.write("sys/services/web/shop", `{}`)
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": ["dev"]}`)
	lead.write(add, `{"member": "bob", "role": "admin", "environments": ["dev"]}`)
	lead.write(dev, `{"set": [{"name": "KEY", "value": "old"}, {"name": "URL", "reference": true, "value": "u:pw@${A}"}, {"name": "ALIAS", "reference": true, "value": "${A}"}]}`)
	ann := operator.login(`{"name": "ann"}`)
	ann.reads("dev")
	lead.write(prod, `{"from": "dev", "promote": ["KEY"], "unset": ["A", "B"]}`)
	lead.write(dev, `{"set": [{"name": "KEY", "value": "new"}]}`)
	lead.reports(remove, annDryRun, "dev[A B URL]", "prod[KEY]")
	operator.login(`{"name": "bob"}`).reports(remove, annDryRun, "!prod[", "Copies in secrets that you cannot read")
	ann.reads("dev")
	lead.write(dev, `{"set": [{"name": "URL", "reference": true, "value": "u:other@${A}"}]}`)
	lead.reports(remove, annDryRun, "dev[A B KEY]", "prod[KEY]")
}

// The static roles do not exist, which only an authorized caller learns.
func TestAdminsRotateStaticRoles(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	lead.write(add, `{"member": "ann", "role": "developer", "environments": "dev,staging,prod"}`)
	ann := operator.login(`{"name": "ann"}`)
	check := func(c teamCaller, verb engine.Verb, at string, want fault.Kind) {
		if _, err := c.try(verb, at, `{}`); !fault.Is(err, want) {
			t.Errorf("%s: got %v, want %v", at, err, want)
		}
	}
	for _, roles := range []string{"aws/static-roles", "database/static-roles", "ldap/static-role"} {
		operator.write("sys/mounts/"+path.Dir(roles), `{"type": "`+path.Dir(roles)+`"}`)
		check(lead, engine.Write, "sys/rotation/rotate/"+roles+"/web.prod.db", fault.NotFound)
		check(lead, engine.Read, "sys/rotation/why/"+roles+"/web.prod.db", fault.NotFound)
		check(lead, engine.Write, "sys/rotation/rotate/"+roles+"/pay.prod.db", fault.Denied)
		check(ann, engine.Write, "sys/rotation/rotate/"+roles+"/web.prod.db", fault.Denied)
		check(ann, engine.Read, roles+"/web.prod.db", fault.NotFound)
		check(ann, engine.Read, roles+"/pay.prod.db", fault.Denied)
		check(ann, engine.Write, roles+"/web.prod.db", fault.Denied)
	}
	check(ann, engine.Read, "aws/static-creds/web.prod.db", fault.NotFound)
}

func TestReportKeepsPromotionsOfPrunedVersions(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	set := func(environment, value string) {
		operator.Node.Clock = operator.Node.Clock.Add(time.Minute)
		lead.write("sys/variables/web/shop/"+environment, `{"set": [{"name": "KEY", "value": "`+value+`"}]}`)
	}
	lead.write("sys/services/web/shop", `{}`)
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": ["dev"]}`)
	operator.write("secret/metadata/web/shop/dev/config", `{"max_versions": 1}`)
	set("dev", "old")
	ann := operator.login(`{"name": "ann"}`)
	ann.reads("dev")
	lead.write("sys/variables/web/shop/prod", `{"from": "dev", "promote": ["KEY"], "unset": ["A", "B"]}`)
	set("dev", "new")
	const gap = "their copies are not listed: secret/web/shop/dev/config (2)"
	lead.reports(remove, annDryRun, gap)
	ann.reads("dev")
	lead.reports(remove, annDryRun, gap)
	set("prod", "other")
	lead.reports(remove, annDryRun, "!prod[")
}

// The report used to consider only reads, and only copies within a service.
func TestReportCoversWritesAndCopies(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	const prod = "sys/variables/web/shop/prod"
	key := rand.Text()
	lead.write("sys/services/web/shop", `{}`)
	lead.write(add, `{"member": "ann", "role": "developer", "environments": "dev,staging,prod"}`)
	lead.write(prod, `{"set": [{"name": "OTHER_KEY", "value": "`+rand.Text()+`"}]}`)
	ann := operator.login(`{"name": "ann"}`)
	lead.reports(remove, annDryRun, "!prod[") // a node's first report recalls its audit log, where an edit is also a read
	ann.write(prod, `{"set": [{"name": "MAIL_KEY", "value": "`+key+`"}]}`)
	lead.reports(remove, annDryRun, "prod[MAIL_KEY]", "!?")
	lead.write("secret/data/web/shared/prod/mail", `{"data": {"url": "smtp://u:`+key+`@mail"}}`)
	operator.write("secret/data/pay/mail", `{"data": {"token": "`+key+`"}}`)
	lead.write(prod, `{"grant": true, "unset": ["MAIL_KEY"], "set": [{"name": "MAIL", "reference": true, "value": "${secret/web/shared/prod/mail#url}"}]}`)
	lead.reports(remove, annDryRun, "prod[url]web/shop (prod) MAIL", "!_KEY", "![token]")
	operator.reports("sys/access/offboard", `{"person": "ann"}`, "[token]")
}

func TestReportNamesSettings(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	lead.write("sys/services/web/mail", `{}`)
	lead.write(add, `{"member": "ann", "role": "developer", "environments": "dev,staging,prod"}`)
	operator.login(`{"name": "ann"}`).write("sys/variables/web/mail/prod", `{"set": [{"name": "PORT", "value": "80"}, {"name": "KEY", "value": "`+rand.Text()+`"}]}`)
	lead.reports(remove, annDryRun, "prod[KEY PORT]", "no replacement: PORT.")
}

func TestUnopenedSecretIsChangedOnlyIfWrittenLater(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	const config = "secret/data/web/shop/dev/config"
	lead.write(add, `{"member": "ann", "role": "admin", "environments": "dev,staging,prod"}`)
	ann := operator.login(`{"name": "ann"}`)
	lead.reports(remove, annDryRun, "!dev[")
	ann.write(config, `{"data": {"A": "3"}}`)
	if _, err := operator.try(engine.Delete, config, ""); err != nil {
		t.Fatal(err)
	}
	lead.reports(remove, annDryRun, "dev[", "!?")
}

// The report searched only the reads in the team's own directory.
func TestReportCoversAValueThatWasReadInAnotherTeam(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	key := rand.Text()
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`)
	lead.write("secret/data/web/shop/prod/mail", `{"data": {"token": "`+key+`"}}`)
	operator.write("secret/data/pay/mail", `{"data": {"other": "`+key+`"}}`)
	operator.policy("pay", `path "secret/data/pay/*" { capabilities = ["read"] }`)
	if _, err := operator.login(`{"name": "ann", "policies": ["pay"]}`).try(engine.Read, "secret/data/pay/mail", ""); err != nil {
		t.Fatal(err)
	}
	operator.reports(remove, annDryRun, "prod[token]", "![other]")
	lead.reports(remove, annDryRun, "!prod[token]", "Secrets whose metadata you cannot read")
}
