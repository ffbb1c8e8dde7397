package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// warns requires a warning with a text, or none for the empty text.
func (c teamCaller) warns(verb engine.Verb, at, input, want string) {
	c.Helper()
	results, _, err := c.Core.Do(c.Context(), c.Request(verb, at, &conclavev1.CallRequest{Input: []byte(input)}))
	if err != nil {
		c.Fatalf("%s %s: %v", at, input, err)
	}
	if got := strings.Join(results[0].Warnings, "\n"); !strings.Contains(got, want) || want == "" && got != "" {
		c.Errorf("%s %s: got the warnings %q, want %q", at, input, got, want)
	}
}

func TestNamesakes(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	otto := teamCaller{operator.Person("otto")}
	lead.write(add, `{"member": "staff:otto", "role": "viewer", "environments": "dev,staging,prod"}`)
	login := operator.login(`{"name": "otto"}`)
	otto.reads("dev", "prod")
	login.reads("dev", "prod")
	for name, want := range map[string]int{"otto": 2, "entity:otto": 0, "lead": 0, "nobody": 0} {
		if got := lead.Must(engine.Read, "sys/namesakes", &conclavev1.NamesakesRequest{Name: name}).(*conclavev1.Namesakes); len(got.Namesakes) != want {
			t.Errorf("%s: %v", name, got)
		}
	}
	operator.policy("no-names", `path "sys/namesakes" { capabilities = ["deny"] }`)
	for _, c := range []teamCaller{login, operator.login(`{"name": "guest"}`), operator.login(`{"name": "lead", "policies": ["no-names"]}`)} {
		if out, err := c.try(engine.Read, "sys/namesakes", `{"name": "otto"}`); !fault.Is(err, fault.Denied) {
			t.Errorf("got %v, %v", out, err)
		}
	}
	const share = "sys/sharing/secret/web/shop/dev/config"
	lead.write(share, `{"with": "staff:otto"}`)
	operator.warns(engine.Write, "sys/findings/sources/a", `{"owner": "lead"}`, "only a label")
	if operator.Write("sys/findings/sources/a", `{"owner": "staff:lead"}`)["owner_id"] == "" {
		t.Error("a login cannot own a source")
	}
	operator.warns(engine.Read, "sys/breakglass/plan", `{"selector": ["alias=otto"]}`, "does not select entity:otto")
	operator.warns(engine.Read, "sys/audit-search", `{"by": "otto"}`, "The search covers")
	if found := operator.Must(engine.Read, "sys/audit-search/secret/web/shop/prod", &conclavev1.AuditSearchRequest{By: "otto"}); len(found.(*conclavev1.AuditSearchResponse).Entries) != 2 {
		t.Errorf("want the read of each otto: %v", found)
	}
	operator.reports("sys/access/offboard", `{"person": "staff:otto"}`, "offboard entity:otto")
	operator.warns(engine.Write, "sys/approval-requirements/secret/web", `{"approvers": ["lead"]}`, "now fail")
}

// Each feature preferred the login or the entity, so a request succeeded for one person while the
// other kept their access.
func TestAmbiguousNamesAreRejectedEverywhere(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	operator.Person("otto")
	operator.Secret("guarded", "pay", "prod")
	lead.write(add, `{"member": "staff:otto", "role": "viewer", "environments": "dev,staging,prod"}`)
	login := operator.login(`{"name": "otto"}`)
	for _, r := range []struct {
		verb        engine.Verb
		path, input string
	}{
		{engine.Write, add, `{"member": "NAME", "role": "viewer", "environments": "dev,staging,prod"}`},
		{engine.Write, "sys/teams/pay", `{"admins": ["NAME"]}`},
		{engine.Write, "sys/sharing/secret/web/shop/dev/config", `{"with": "NAME"}`},
		{engine.Write, "sys/findings/sources/a", `{"owner": "NAME"}`},
		{engine.Write, "sys/access/reviews", `{"owner": "web", "reviewers": ["NAME"]}`},
		{engine.Write, "sys/approval-requirements/secret/guarded", `{"approvers": ["NAME"]}`},
		{engine.Read, "sys/people", `{"person": "NAME"}`},
		{engine.Read, "sys/breakglass/plan", `{"selector": ["entity=NAME"]}`},
		{engine.Write, remove, `{"member": "NAME", "dry_run": true}`},
		{engine.Write, "sys/access/offboard", `{"person": "NAME"}`},
	} {
		_, err := operator.try(r.verb, r.path, strings.Replace(r.input, "NAME", "otto", 1))
		if text := fmt.Sprint(err); !fault.Is(err, fault.Invalid) || !strings.Contains(text, "entity:otto") || !strings.Contains(text, "staff:otto") {
			t.Errorf("%s with an ambiguous name: %v", r.path, err)
		}
		login.reads("dev", "prod")
		if _, err := operator.try(r.verb, r.path, strings.Replace(r.input, "NAME", "staff:otto", 1)); err != nil {
			t.Errorf("%s with a qualified name: %v", r.path, err)
		}
	}
}

func TestGeneratedRulesAndDenies(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	operator.policy("no-prod", `path "secret/data/+/+/prod/*" { capabilities = ["deny"] }`)
	operator.write("sys/auth/approle", `{"type": "approle"}`)
	operator.warns(engine.Write, shopPath, `{"identity": "cert", "policies": ["no-prod"]}`, "The app's rule")
	lead.write("secret/data/web/keys/prod/master", `{"data": {"key": "1"}}`)
	const variables, refer = "sys/variables/web/shop/prod", `{"grant": true, "set": [{"name": "M", "reference": true, "value": "${secret/web/keys/prod/master#key}"}]}`
	lead.rejects(variables, refer, "policy no-prod")
	operator.Must(engine.Delete, shopPath, new(conclavev1.RemoveAppRequest))
	roleID := lead.write(shopPath, `{"identity": "approle"}`).(*conclavev1.AppDetails).RoleId
	secretID := lead.write(shopPath+"/credential", `{}`).(*conclavev1.AppCredential).Credential
	entity := operator.write("auth/approle/login", fmt.Sprintf(`{"role_id": %q, "secret_id": %q}`, roleID, secretID)).(*conclavev1.LoginResponse).EntityId
	operator.write(fmt.Sprint("identity/entity/id/", entity), `{"policies": ["no-prod"]}`)
	lead.rejects(variables, refer, "policy no-prod")
	if out := operator.write(variables, refer); !strings.Contains(fmt.Sprint(out), "takes precedence") {
		t.Errorf("got %v", out)
	}
}

func TestReferenceIsAnExceptionToAGeneralDeny(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	const variables, refer = "sys/variables/web/shop/prod", `{"grant": true, "set": [{"name": "M", "reference": true, "value": "${secret/web/keys/prod/master#key}"}]}`
	deny := func(path string) string { return fmt.Sprintf("path %q { capabilities = [\"deny\"] }\n", path) }
	operator.policy("limit", deny("unused"))
	operator.write(shopPath, `{"identity": "cert", "policies": ["limit"]}`)
	lead.write("secret/data/web/keys/prod/master", `{"data": {"key": "1"}}`)
	for _, general := range []string{"*", "secret/*", "secret/data/web/*", "secret/metadata/*"} {
		operator.policy("limit", deny(general)+deny("secret/data/web/keys/*"))
		lead.rejects(variables, refer, "secret/data/web/keys/*")
		operator.policy("limit", deny(general))
		if out := lead.write(variables, refer); !strings.Contains(fmt.Sprint(out), "takes precedence") {
			t.Errorf("%s: got %v", general, out)
		}
		lead.write(variables, `{"unset": ["M"]}`)
	}
}

// A review used to edit groups and roles directly.
func TestReviewRemovesThroughTeamsAndApps(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	operator.write("sys/auth/approle", `{"type": "approle"}`)
	operator.policy("reviewer", `path "sys/access/reviews/*" { capabilities = ["read", "update"] }`)
	operator.policy("extra", `path "secret/data/web/shop/dev/*" { capabilities = ["read"] }`)
	lead.write(add, `{"member": "ann", "role": "admin", "environments": "dev,staging,prod"}`)
	ann, rita := operator.login(`{"name": "ann"}`), operator.login(`{"name": "rita", "policies": ["reviewer"]}`)
	ann.write(shopPath, `{"identity": "cert", "addresses": ["localhost:8200"]}`)
	unused := ann.write(shopPath+"/credential", `{}`).(*conclavev1.AppCredential).Id
	lead.write(shopPath+"/identities/job", `{"identity": "approle"}`)
	operator.write(shopPath+"/identities/wide", `{"identity": "approle", "policies": ["extra"]}`)
	lead.write(shopPath+"/tokens", `{"name": "hosting"}`)
	alice := teamCaller{operator.Person("alice")}
	operator.Secret("other", "pay", "prod")
	alice.write("sys/access/reviews", `{"owner": "pay", "reviewers": ["lead"]}`)
	r := alice.write("sys/access/reviews", `{"owner": "web", "reviewers": ["rita"]}`).(*conclavev1.AccessReview)
	if own := rita.Must(engine.Read, "sys/access/reviews", new(conclavev1.NamesRequest)).(*conclavev1.AccessReviews); len(own.Reviews) != 1 || own.Reviews[0].Id != r.Id {
		t.Errorf("the reviewer lists %v", own)
	}
	if _, err := lead.try(engine.Read, "sys/access/reviews", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("listing without a policy: %v", err)
	}
	in := new(conclavev1.AccessReviewDecisions)
	for _, g := range r.Grants {
		isOfApp := strings.HasSuffix(g.Identity, ".job") || slices.Contains(g.Policies, "extra") || g.Through == "token role" || g.Through == "token hosting"
		if !g.Manual && (strings.Contains(g.Identity, "(ann)") || isOfApp) {
			in.Remove = append(in.Remove, g.Id)
		} else {
			in.Keep = append(in.Keep, g.Id)
		}
	}
	rita.Must(engine.Write, "sys/access/reviews/"+r.Id+"/decide", in)
	rita.warns(engine.Write, "sys/access/reviews/"+r.Id+"/sign-off", `{"version": 2}`, "team remove web staff:ann --dry-run")
	ann.reads()
	operator.finds("sys/access/reviews", "staff:ann as team.web.prod.admin")
	if left := operator.JSON(engine.Read, "sys/enrollment/tokens", ""); strings.Contains(fmt.Sprint(left), unused) {
		t.Errorf("the enrollment token remains: %v", left)
	}
	lead.rejects(shopPath+"/identities/job/credential", `{}`, "no such identity")
	lead.write(shopPath+"/identities/wide/credential", `{}`)
	lead.write(shopPath+"/tokens", `{"name": "next"}`)
}

// The inbox and the console request the list only if the permission check allows it.
func TestListOfReviewsFollowsItsRules(t *testing.T) {
	operator, _ := setUpTeams(t, nil)
	const own, all = `path "sys/access/reviews/*" { capabilities = ["read"] }` + "\n", `path "sys/access/reviews" { capabilities = `
	for rules, want := range map[string]bool{own: true, all + `["read"] }`: true, all + `["update"] }`: false, own + all + `["deny"] }`: false} {
		operator.policy("p", rules)
		c := operator.login(`{"name": "rita", "policies": ["p"]}`)
		_, err := c.try(engine.Read, "sys/access/reviews", "")
		check := fmt.Sprint(c.JSON(engine.Read, "sys/internal/ui/permissions", `{"checks": ["read sys/access/reviews"]}`)["denials"])
		if (err == nil) != want || (check == "[]") != want {
			t.Errorf("%s: the list returns %v, and the check %s", rules, err, check)
		}
	}
	operator.policy("p", all+`["read"], min_wrapping_ttl = "1m" }`)
	if _, err := operator.login(`{"name": "rita", "policies": ["p"]}`).try(engine.Read, "sys/access/reviews", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("without response wrapping: %v", err)
	}
}

func (c teamCaller) finds(at, want string) {
	c.Helper()
	if got := fmt.Sprint(c.JSON(engine.Read, "sys/audit-search/"+at, "")); !strings.Contains(got, want) {
		c.Errorf("want %q in %s", want, got)
	}
}

// The record of each environment used to look like a completed removal.
func TestAuditSearchShowsADryRunInEachEnvironment(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": "dev,staging,prod"}`)
	lead.write(remove, annDryRun)
	operator.finds("sys/teams/web/prod/remove", "dry_run:true implied_by:sys/teams/web/remove member:ann")
}
