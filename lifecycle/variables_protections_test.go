package lifecycle_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	// protectedName and protectedValue make a setting, unless it is declared or marked.
	protectedName, protectedValue = "VENDOR_NAME", "canary-of-plain-words"
	devVariables                  = "secret/web/orders/dev/config"
)

// approved sends a request, and has it approved if it needs that.
func approved(s, approver *coretest.Stage, path, input string) error {
	r := s.Request(engine.Write, path, &conclavev1.CallRequest{Input: []byte(input)})
	r.Approval.Mode = approval.Wrap
	out, err := s.Do(r)
	if wrapped, waits := out.(*conclavev1.WrapInfo); waits {
		approver.JSON(engine.Write, "sys/approvals/"+wrapped.Accessor+"/approve", "{}")
		_, err = s.Try(engine.Write, "sys/approvals/"+wrapped.Accessor+"/run", "{}")
	}
	return err
}

func (s service) info(environment, name string) *conclavev1.VariableInfo {
	s.Helper()
	for _, v := range s.Must(engine.Read, environment+"/settings", new(conclavev1.Nothing)).(*conclavev1.ServiceEnvironment).Variables {
		if v.Name == name {
			return v
		}
	}
	s.Fatalf("%s has no %s", environment, name)
	return nil
}

func renaming(from, to, value string) string {
	return fmt.Sprintf(`{"unset": %q, "set": [{"name": %q, "value": %q}]}`, from, to, value)
}

// journey brings the protected value of dev to a variable, whose value is then in a secret.
type journey struct {
	// before runs before the value gets its protection.
	before                   func(service)
	path, input              string
	environment, name, store string
}

var journeys = map[string]journey{
	"promotion": {
		path: prod, input: `{"from": "dev", "promote": "` + protectedName + `"}`,
		environment: prod, name: protectedName, store: "prod/config",
	},
	"rename": {
		path: dev, input: renaming(protectedName, "OTHER_NAME", protectedValue),
		environment: dev, name: "OTHER_NAME", store: "dev/config",
	},
	"declared rename": {
		path: dev, input: rename(protectedName, "OTHER_NAME"),
		environment: dev, name: "OTHER_NAME", store: "dev/config",
	},
	"schedule": {
		path: rotations + protectedName + "/schedule", input: `{"rotator": "random", "every": "30d"}`,
		environment: dev, name: protectedName, store: "dev/" + protectedName,
	},
	"rollback": {
		before: func(s service) {
			s.Write(dev, "%s", renaming(protectedName, "FIRST_NAME", protectedValue))
			s.Write(dev, "%s", renaming("FIRST_NAME", protectedName, protectedValue))
		},
		path: dev, input: `{"rollback": 3}`,
		environment: dev, name: "FIRST_NAME", store: "dev/config",
	},
}

func onEachJourney(t *testing.T, test func(s service, name string, j journey)) {
	t.Parallel()
	for name, j := range journeys {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			s.setText(protectedName, protectedValue)
			if j.before != nil {
				j.before(s)
			}
			test(s, name, j)
		})
	}
}

// A declaration belonged to a name in one environment, so the value was shown anywhere else.
func TestKindTravels(t *testing.T) {
	onEachJourney(t, func(s service, name string, j journey) {
		s.Write(dev+"/annotate", `{"variable": %q, "declared": "credential"}`, protectedName)
		if name != "schedule" {
			s.expect(s.Write(j.path, `{"dry_run": true, "describe": true, %s`, j.input[1:]), j.name, "!"+protectedValue)
		}
		s.Write(j.path, "%s", j.input)
		if v := s.info(j.environment, j.name); v.GetKind() != "credential" || v.Setting != nil {
			s.Errorf("the variable is %v", v)
		}
	})
}

func TestLeakMarkTravels(t *testing.T) {
	onEachJourney(t, func(s service, _ string, j journey) {
		s.Write(dev+"/leaked", `{"names": [%q]}`, protectedName)
		s.Write(j.path, "%s", j.input)
		s.expect(s.info(j.environment, j.name).GetStatus(), "leaked")
	})
}

// A promotion or a schedule put the value into a secret that needed no approval.
func TestApprovalRequirementTravels(t *testing.T) {
	onEachJourney(t, func(s service, name string, j journey) {
		s.Policy("gus", writesEverything)
		approver, gus := s.Person("lead", "default"), s.Person("gus", "gus", "default")
		const requirement = `{"approvers": ["lead"], "protect": true}`
		if name == "schedule" { // a requirement allows no new one
			s.Write(j.path, "%s", j.input)
		}
		s.Write("sys/approval-requirements/"+devVariables, requirement)
		if name == "promotion" {
			s.expect(approved(gus, approver, j.path, j.input), "would lose that")
			s.store(prod, "PORT", "1")
			s.Write("sys/approval-requirements/secret/web/orders/prod", `{"approvers": ["lead"]}`)
			s.expect(approved(gus, approver, j.path, j.input), "would lose that")
			s.Write("sys/approval-requirements/secret/web/orders/prod/config", requirement)
		}
		if err := approved(gus, approver, j.path, j.input); (err != nil) != (name == "schedule") {
			s.Fatalf("with an approval: %v", err)
		}
		s.Rejects(engine.Read, "secret/data/web/orders/"+j.store, "", "requires approval")
		s.Rejects(engine.Patch, "secret/data/web/orders/"+j.store, `{"data": {"value": "other"}}`, "requires approval")
	})
}

func TestARenamedCredentialStaysOne(t *testing.T) {
	s := newService(t)
	s.setText("DB_PASSWORD", "words")
	s.setText("DB_HOST", "db")
	swap := `{"set": [{"name": "DB_HOST", "value": "words"}, {"name": "DB_PASSWORD", "value": "db"}]`
	s.expect(s.Write(dev, `%s, "dry_run": true, "describe": true}`, swap), "changed:[DB_HOST DB_PASSWORD]", "view:*", "action:change", "!words")
	s.Write(dev, "%s}", swap)
	s.expect(s.info(dev, "DB_HOST").GetDeclared(), "credential")
	s.expect(s.AuditText(), "variables_declared_credentials")

	s.Write(dev, "%s", renaming("PORT", "HTTP_PORT", "1"))
	s.Write(dev, "%s", renaming("DB_PASSWORD", "API_KEY", "db"))
	s.expect([]string{s.info(dev, "HTTP_PORT").GetDeclared(), s.info(dev, "API_KEY").GetDeclared()}, "=[ ]")
}

func TestPromotingAnEqualValueCarriesItsKind(t *testing.T) {
	s := newService(t)
	const promotion = `{"from": "dev", "promote": "PORT"}`
	s.Write(prod, promotion)
	s.Write(prod+"/annotate", `{"variable": "PORT", "declared": "setting"}`)
	s.Write(dev+"/annotate", `{"variable": "PORT", "declared": "credential"}`)
	s.expect(s.Write(prod, promotion), "version:1")
	s.expect(s.info(prod, "PORT").GetKind(), "credential")
}

func TestProposalsCarryKinds(t *testing.T) {
	o := newOffice(t)
	o.lead.store(dev, protectedName, protectedValue)
	o.lead.Write(dev+"/annotate", `{"variable": %q, "declared": "credential"}`, protectedName)
	for _, step := range [][2]string{{protectedName, journeys["promotion"].input}, {"OTHER_NAME", journeys["rename"].input}} {
		at := o.dana.propose(step[1])
		o.lead.Write(dev+"/annotate", `{"variable": %q, "declared": ""}`, protectedName)
		o.expect([]any{o.dana.review(at), o.lead.review(at)}, step[0], "!"+protectedValue)
		o.lead.Write(at+"/apply", "{}")
		o.expect(o.lead.info(prod, step[0]).GetKind(), "credential")
	}
}

func TestTheIDOfAScheduleKeepsItsProtections(t *testing.T) {
	s := newService(t)
	s.setText("TOKEN", firstKey)
	s.setText(protectedName, protectedValue)
	s.Write(dev+"/annotate", `{"variable": %q, "declared": "credential"}`, protectedName)
	s.Write(dev+"/leaked", `{"names": [%q]}`, protectedName)
	s.Write(rotations+"TOKEN/schedule", `{"rotator": "script", "id_variable": %q}`, protectedName)
	v := s.info(dev, protectedName)
	s.expect(v.GetKind()+" "+v.GetStatus(), "credential leaked")
}

func (s service) asApp(app string) *scenario.Stage {
	s.Helper()
	s.Write("sys/apps/"+app, `{"identity": "cert"}`)
	identity, err := tryEnroll(s.Stage, s.Op(engine.Write, "sys/apps/"+app+"/identities/default/credential", "").Text("credential"))
	if err != nil {
		s.Fatal(err)
	}
	return identity
}

func TestAnInheritedRequirementStopsNoServiceOrRotation(t *testing.T) {
	s := newService(t)
	const session, token, steps = "web/orders/dev/SESSION", "secret/web/orders/dev/TOKEN", "sys/apps/web/rotator/dev/steps/"
	other, worker := s.asApp("web/mail/dev"), s.asApp("web/rotator/dev")
	s.setText("SESSION", firstKey)
	s.setText("TOKEN", strings.ToUpper(firstKey))
	s.Write(rotations+"SESSION/schedule", `{"rotator": "random", "every": "30d"}`)
	s.Write(rotations+"TOKEN/schedule", `{"rotator": "script", "worker": "web/rotator"}`)
	s.Write(rotations+"TOKEN", "{}")
	s.Write("sys/variables/web/mail/dev", `{"grant": true, "set": [{"name": "KEY", "reference": true, "value": "${secret/%s#value}"}]}`, session)
	s.Write("secret/data/web/orders/dev/unscheduled", `{"data": {"a": "b"}}`)
	s.RequireApproval(devVariables)
	own := s.asApp("web/orders/dev")

	s.Op(engine.Read, "secret/data/web/orders/dev/unscheduled", "")
	own.Rejects(engine.Read, "secret/data/"+session, "", "requires approval") // or an admin could read it with a service's token
	s.Write("sys/rotation/rotate/secret/"+session, "{}")
	s.AwaitStep(session, "grace")
	s.expect(other.Must(engine.Read, "secret/data/"+session, new(conclavev1.GetRequest)), "value", "!"+firstKey)

	defer s.RunJobs()()
	testwait.Eventually(t, func() error {
		step := worker.Must(engine.Write, steps+"claim", &conclavev1.ClaimStepRequest{Secret: token, Host: "w1"}).(*conclavev1.RotationStep)
		if step.Step == "" {
			return errors.New("no step is offered")
		}
		worker.Must(engine.Write, steps+"report", &conclavev1.ReportStepRequest{Secret: token, Claim: step.Claim})
		return nil
	})
}

func TestAScheduledValueOfASetNeedsTheApprovalsOfItsIncluders(t *testing.T) {
	s := newServiceWithSets(t)
	const session = "secret/data/web/common/dev/SESSION"
	s.store(commonSet, "SESSION", firstKey)
	s.Write("sys/apps/web/common/dev/rotations/SESSION/schedule", `{"rotator": "random", "every": "30d"}`)
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	s.Person("lead", "default")
	s.Write("sys/approval-requirements/"+devVariables, `{"approvers": ["lead"], "protect": true}`)
	s.Op(engine.Read, session, "")
	s.Rejects(engine.Patch, session, `{"data": {"value": "other"}}`, "requires approval")
}
