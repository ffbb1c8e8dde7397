package lifecycle_test

import (
	"crypto/rand"
	"fmt"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testmatch"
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
		got += strings.Join(s.UsedBy, ",") + fmt.Sprint(" settings", s.Settings, s.Commands)
	}
	testmatch.Expect(c, got, parts...)
}

// nothingToReport expects a report with only the note that every report has.
const nothingToReport = "=revoked 0 [] [Roles that the person gets through a group at a later login.]"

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
	lead.reports(remove, annDryRun, nothingToReport)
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
	operator.login(`{"name": "bob"}`).reports(remove, annDryRun, "!prod[", "secrets that you cannot read", "do not manage: staging, prod")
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
	const gap = "their copies are not listed: web/shop (dev) (2)"
	lead.reports(remove, annDryRun, gap)
	ann.reads("dev")
	lead.reports(remove, annDryRun, gap)
	set("prod", "other")
	lead.reports(remove, annDryRun, "dev[A B KEY]", "!prod[")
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
	lead.reports(remove, annDryRun, nothingToReport) // a node's first report recalls its audit log, where an edit is also a read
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
	lead.reports(remove, annDryRun, "prod[KEY PORT]", "settings[PORT]", "[conclave env set KEY --service web/mail --env prod]")
	lead.reports(remove, `{"member": "ann", "dry_run": true, "keep_roles": true}`, "prod[KEY PORT]", "developer in prod", "!env set")
	lead.rejects(remove, `{"member": "ann", "keep_roles": true}`, "requires dry_run")
}

func TestUnopenedSecretIsChangedOnlyIfWrittenLater(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	const config = "secret/data/web/shop/dev/config"
	lead.write(add, `{"member": "ann", "role": "admin", "environments": "dev,staging,prod"}`)
	ann := operator.login(`{"name": "ann"}`)
	lead.reports(remove, annDryRun, nothingToReport)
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
	lead.reports(remove, annDryRun, "!prod[token]", "Values in or from secrets that you cannot read")
}

func TestReportNamesTheCreatorOfAToken(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	operator.policy("tokens", `path "auth/token/create*" { capabilities = ["update", "sudo"] }`)
	operator.policy("reader", `path "secret/data/web/*" { capabilities = ["read"] }`)
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": "dev"}`)
	create := func(by teamCaller, name string) teamCaller {
		created := by.write("auth/token/create-orphan", `{"display_name": "`+name+`", "policies": ["tokens", "reader"]}`).(*conclavev1.LoginResponse)
		by.Stage = by.WithToken(created.Token)
		return by
	}
	create(create(operator.login(`{"name": "ann", "policies": ["tokens"]}`), "first"), "second")
	lead.reports(remove, annDryRun, "first, which the person created", "second, which was created with a credential from the person")
}

func TestActivityNamesPersonObjectAndExpiry(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	const prod, schedule = "sys/variables/web/shop/prod", shopPath + "/rotations/SESSION_KEY"
	set := func(name string) { lead.write(prod, `{"set": [{"name": "`+name+`", "value": "`+rand.Text()+`"}]}`) }
	lead.write("sys/services/web/shop", `{}`)
	lead.write("sys/teams/web/add-limited", `{"member": "ann", "role": "developer", "environments": "prod", "ttl_seconds": 60}`)
	lead.write("sys/sharing/secret/web/shop/prod/config", `{"with": "staff:ann"}`)
	lead.Must(engine.Delete, "sys/sharing/secret/web/shop/prod/config", &conclavev1.UnshareSecretRequest{With: "staff:ann"})
	set("PAY_KEY")
	lead.write(prod+"/leaked", `{"names": ["PAY_KEY"]}`)
	set("PAY_KEY")
	set("SESSION_KEY")
	lead.write(schedule+"/schedule", `{"rotator": "random", "every": "30d"}`)
	lead.write(schedule, `{"compromised": true}`)
	lead.write(shopPath+"/identities/job", `{"identity": "cert"}`)
	operator.Node.Clock = operator.Node.Clock.Add(2 * time.Minute)

	activity := lead.Must(engine.Read, "sys/teams/web/activity", new(conclavev1.TeamActivityRequest)).(*conclavev1.TeamActivity)
	var text string
	for _, x := range activity.Changes {
		text += x.GetSentence() + "\n"
	}
	for _, want := range []string{
		"gave staff:ann the developer role in prod until ", "lost the developer role in prod, which expired",
		"shared web/shop (prod) with staff:ann until ", "stopped sharing web/shop (prod) with staff:ann",
		"replaced the leaked value of PAY_KEY in web/shop (prod)", "saved the schedule of SESSION_KEY in web/shop (prod)",
		"marked SESSION_KEY in web/shop (prod) as leaked, and started its rotation", "saved the machine login job of web/shop (prod)",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("want %q in:\n%s", want, text)
		}
	}
	if regexp.MustCompile(`a control|changed access|secret/`).MatchString(text) || len(activity.NotCovered) > 0 {
		t.Errorf("got a route, a path or a gap in:\n%s%q", text, activity.NotCovered)
	}
}
