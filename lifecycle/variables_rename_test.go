package lifecycle_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

const renameEverywhere = "sys/services/web/orders/rename-variable"

func rename(from, to string) string {
	return fmt.Sprintf(`{"set": [{"name": %q, "renames": %q, "keep_value": true, "must_be_new": true}]}`, to, from)
}

func TestRenameKeepsAgeNoteAndKind(t *testing.T) {
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := service{scenario.New(t).Unseal()}
		s.Write("sys/services/web/orders", `{}`)
		s.setAll([]string{"API_KEY=PW", "PORT=a1", "REGION=zone one", "URL=https://${API_KEY|url}@example:${PORT}"})
		s.Write(dev+"/annotate", `{"variable": "API_KEY", "note": "Billing"}`)
		s.Write(dev+"/annotate", `{"variable": "REGION", "declared": "setting"}`)
		stored := s.info(dev, "API_KEY").GetOldest().AsTime()
		<-time.After(time.Hour)

		s.expect(s.Write(dev, "%s", rename("API_KEY", "VENDOR_NAME")), "changed:[URL]", "removed:[API_KEY]")
		if v := s.info(dev, "VENDOR_NAME"); !v.GetOldest().AsTime().Equal(stored) || v.GetNote() != "Billing" || v.GetKind() != "credential" {
			t.Errorf("stored at %s, and now %v", stored, v)
		}
		s.Write(dev, "%s", rename("PORT", "LISTEN_KEY"))
		s.Write(dev, "%s", rename("REGION", "PLACE"))
		s.Write(dev, "%s", rename("URL", "ADDRESS"))
		s.expect(s.info(dev, "LISTEN_KEY").GetKind()+" "+s.info(dev, "PLACE").GetSetting(), "setting zone one")
		s.expect(s.referenceTexts(), "[ADDRESS=https://${VENDOR_NAME|url}@example:${LISTEN_KEY}]")

		s.store(dev, "OTHER", "1") // the note of the removed variable is still stored
		s.Write(dev, "%s", rename("OTHER", "API_KEY"))
		s.expect(s.info(dev, "API_KEY").GetNote(), "=")
	})
}

func TestRenameChangesAllEnvironmentsOrNone(t *testing.T) {
	o := newOffice(t)
	const both = `{"name": "KEY", "new_name": "%s", "environments": ["dev", "prod"]}`
	o.dana.Rejects(engine.Write, renameEverywhere, fmt.Sprintf(both, "NEW"), "developer role in web (prod)")
	o.lead.Rejects(engine.Write, renameEverywhere, fmt.Sprintf(both, "PORT"), "already has the variable PORT")
	o.lead.Rejects(engine.Write, renameEverywhere, fmt.Sprintf(both, "PATH"), "PATH")
	o.lead.Rejects(engine.Write, renameEverywhere, `{"name": "KEY", "new_name": "NEW", "environments": ["dev", "dev"]}`, "different environments")
	o.lead.Write(prod+"/previews/pr-1", `{"set": [{"name": "KEY", "value": "own"}]}`)
	o.lead.Rejects(engine.Write, renameEverywhere, fmt.Sprintf(both, "NEW"), "env set NEW --preview pr-1")
	o.expect(o.literals(0), `"KEY"`, "!NEW")

	o.lead.Write(prod+"/previews/pr-1", `{"set": [{"name": "NEW", "value": "own"}]}`)
	o.Write("sys/approval-requirements/secret/web/orders/prod/config", `{"approvers": ["dana"], "protect": true}`)
	o.lead.Rejects(engine.Write, renameEverywhere, fmt.Sprintf(both, "NEW"), "requires approval")
	if err := approved(&o.lead.Stage.Stage, &o.dana.Stage.Stage, renameEverywhere, fmt.Sprintf(both, "NEW")); err != nil {
		t.Fatal(err)
	}
	o.expect(o.literals(0), `"NEW":"example-dev"`, "!KEY")
	o.expect(o.Op(engine.Read, prod, ""), "version:3")
}

func TestRenameNamesWhatCannotFollow(t *testing.T) {
	s := newSeparate(t)
	s.Write(passwordSchedule, `{"every": "30d"}`)
	for _, name := range []string{"DB_PASSWORD", "DB_USERNAME", "DB_HOST", "DB_DATABASE"} {
		s.Rejects(engine.Write, dev, rename(name, "OTHER"), "the schedule of DB_PASSWORD cannot follow a rename of "+name)
	}
	s.Rejects(engine.Write, dev, rename("MISSING", "OTHER"), "has no variable")
	s.Rejects(engine.Write, dev, rename("PORT", "PORT"), "differs")
	s.Write(dev, "%s", rename("PORT", "OTHER"))
}

func TestRenameRespectsSharedSets(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, `{"include": "web/extra", "grant": true}`)
	s.Rejects(engine.Write, dev, rename("HOST", "SERVER"), "comes from the shared set")
	s.Rejects(engine.Write, dev, rename("PORT", "HOST"), "already gets HOST")
	s.Rejects(engine.Write, extraSet, rename("HOST", "KEY"), "already has another KEY")
	s.setText("LINK", "https://${HOST}")
	s.Rejects(engine.Write, extraSet, rename("HOST", "SERVER"), "LINK")
	s.Write(dev, `{"unset": "LINK", "set": [{"name": "HOST", "value": "own"}]}`)
	s.Rejects(engine.Write, extraSet, rename("HOST", "SERVER"), "web/orders (dev) overrides HOST")
	s.store(dev, "SERVER", "own")
	s.Write(extraSet, "%s", rename("HOST", "SERVER"))
}

func TestADevelopersRenameKeepsASetting(t *testing.T) {
	o := newOffice(t)
	o.dana.store(dev, "LOG_LEVEL", "debug")
	o.expect(o.dana.Write(dev, "%s", rename("LOG_LEVEL", "LOGLEVEL")), "notes:[]")
	o.expect(o.lead.info(dev, "LOGLEVEL").GetSetting(), "debug")
}

// A developer could otherwise show a credential, and stop its reminders.
func TestOnlyAnAdminRenamesASettingIntoADeclaration(t *testing.T) {
	o := newOffice(t)
	o.dana.store(dev, "PORT", "a1")
	o.dana.Rejects(engine.Write, dev, rename("PORT", "API_KEY"), "the name of a credential")
	o.lead.store(dev, "VENDOR", firstKey)
	o.dana.Rejects(engine.Write, dev, `{"set": [{"name": "VENDOR", "renames": "PORT", "keep_value": true}]}`, "earlier values")
	o.dana.Write(dev, `{"unset": "VENDOR"}`)
	o.dana.Rejects(engine.Write, dev, rename("PORT", "VENDOR"), "earlier values")
	o.dana.Write(dev, `{"restore": "VENDOR"}`)
	o.expect(o.lead.info(dev, "VENDOR").GetKind(), "credential")

	o.dana.Write(dev, "%s", rename("PORT", "PLAIN")) // the name keeps its declaration
	o.dana.Write(dev, `{"unset": "PLAIN"}`)
	o.dana.Write(dev, "%s", rename("VENDOR", "PLAIN"))
	o.expect(o.lead.info(dev, "PLAIN").GetKind(), "credential")
}

func TestProposedRenameRevealsNoStoredValue(t *testing.T) {
	o := newOffice(t)
	o.lead.Write(prod+"/annotate", `{"variable": "KEY", "note": "Billing"}`)
	at := o.dana.propose(rename("KEY", "VENDOR_NAME"))
	o.expect([]any{o.dana.review(at), o.lead.review(at, "VENDOR_NAME")}, "VENDOR_NAME", "!example-prod")
	o.lead.Write(at+"/apply", "{}")
	v := o.lead.info(prod, "VENDOR_NAME")
	o.expect(v.GetKind()+" "+v.GetNote(), "credential Billing")
}

// The reference of a schedule was taken for the user's, and the advice named a missing secret.
func TestPromotionSkipsWhatHasASchedule(t *testing.T) {
	o := newOffice(t)
	o.lead.setAll([]string{"SESSION_KEY=PW", "LEVEL=info"})
	o.lead.Write(rotations+"SESSION_KEY/schedule", `{"rotator": "random", "every": "30d"}`)
	const all = `{"from": "dev", "promote": ["LEVEL", "SESSION_KEY"], "keep_references": %t, "reject_skips": %t}`
	const step = "'conclave env set SESSION_KEY --service web/orders --env prod'"
	o.lead.Rejects(engine.Write, prod, fmt.Sprintf(all, false, false), step)
	o.lead.Rejects(engine.Write, prod, fmt.Sprintf(all, true, true), "--allow-incomplete")

	at := o.dana.propose(fmt.Sprintf(all, true, false))
	o.expect(o.dana.review(at), "env set SESSION_KEY --propose REASON")
	o.expect(o.lead.Write(at+"/apply", "{}"), "added:[LEVEL]", "!SESSION_KEY")
	o.expect(o.lead.Write(prod, all, true, false), "skipped SESSION_KEY", step, "!secret/")

	o.lead.store(prod, "LEVEL", firstKey)
	o.lead.Write("sys/apps/web/orders/prod/rotations/LEVEL/schedule", `{"rotator": "random", "every": "30d"}`)
	o.expect(o.lead.Write(prod, all, true, false), "skipped LEVEL, which has its own schedule in prod")
}

func TestImportCountsTheValuesThatItHides(t *testing.T) {
	s := newService(t)
	const values = `{"keep_references": true, "set": [{"name": "PORT", "value": "2"}, {"name": "FEATURE", "value": "some words"}, {"name": "API_KEY", "value": "a"}]}`
	for _, want := range []uint32{2, 0} {
		if got := s.Must(engine.Write, dev, &conclavev1.CallRequest{Input: []byte(values)}).(*conclavev1.VariableChanges); got.GetAddedCredentials() != want {
			t.Errorf("want %d credentials in %v", want, got)
		}
	}
}

func TestTeamMembersAreDeniedWithoutPathsAndPolicies(t *testing.T) {
	o := newOffice(t)
	denial := func(s service, path string) error {
		_, err := s.Try(engine.Read, path, "")
		return err
	}
	o.expect(denial(o.dana, prodConfig), "viewer role in web (prod), which lead can give you", "!secret/", "!polic")
	o.expect(denial(o.dana, "sys/policies/acl/default"), "ask an operator", "!sys/", "!polic")
	o.expect(o.AuditText(), "no policy allows read")
	checks := &conclavev1.PermissionsRequest{Checks: []string{"read sys/policies/acl/default"}}
	o.expect(o.dana.Must(engine.Read, "sys/internal/ui/permissions", checks), "ask an operator", "only_team_roles:true")

	o.Policy("other", `path "other/*" { capabilities = ["read"] }`)
	o.expect(denial(service{&scenario.Stage{Stage: *o.Person("gus", "other", "default")}}, prodConfig), "no policy allows read")
	o.expect(o.Must(engine.Read, "sys/internal/ui/permissions", checks), "only_team_roles:false")
}

func TestAScheduleCanBeSavedAgainAfterARename(t *testing.T) {
	s := newService(t)
	const random = `{"rotator": "random", "every": "30d"}`
	s.setText("SESSION_KEY", firstKey)
	s.Write(rotations+"SESSION_KEY/schedule", random)
	s.Rejects(engine.Write, dev, rename("SESSION_KEY", "COOKIE_KEY"), "env schedule SESSION_KEY --service web/orders --env dev --stop")
	s.Op(engine.Delete, rotations+"SESSION_KEY/schedule", "")
	s.Write(dev, "%s", rename("SESSION_KEY", "COOKIE_KEY"))
	s.Write(rotations+"COOKIE_KEY/schedule", random)
	s.Write(rotations+"COOKIE_KEY", `{}`)
	s.Rejects(engine.Write, dev, `{"unset": "COOKIE_KEY"}`, "env schedule COOKIE_KEY")
}
