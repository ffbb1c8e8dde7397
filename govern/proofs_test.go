package govern_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

const (
	shopApp      = "sys/apps/web/shop/prod"
	shopSchedule = shopApp + "/rotations/API_KEY"
	scheduledKey = "secret/web/shop/prod/API_KEY"
)

// proofStage has a variable whose first rotation has begun, and a finding with its value.
type proofStage struct{ leakStage }

func withSchedule(t *testing.T, run func(proofStage)) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := proofStage{leakStage{scenario.NewIncident(t)}}
		addTeam(s.Stage, "web")
		s.AddSource("repo", "web")
		s.Write("sys/auth/approle", `{"type": "approle"}`)
		s.Write(shopApp, `{"identity": "approle"}`)
		s.Write("sys/apps/web/rotator/prod", `{"identity": "approle"}`)
		s.set("prod", "API_KEY", exposed)
		s.Write(shopSchedule+"/schedule", `{"rotator": "vendor", "worker": "web/rotator", "every_seconds": 2592000}`)
		s.Write(shopSchedule, `{}`)
		s.Report("repo", scenario.FilesReport(scenario.Found("key", exposed)))
		run(s)
	})
}

func (s proofStage) worker() string {
	const role = "auth/approle/role/app.web.rotator.prod"
	id, secret := s.Op(engine.Read, role+"/role-id", "").Text("role_id"), s.Op(engine.Write, role+"/secret-id", "").Text("secret_id")
	token, _ := s.Login("approle", fmt.Sprintf(`{"role_id": %q, "secret_id": %q}`, id, secret))
	return token
}

// work reports success for all steps that are offered, and returns their number.
func (s proofStage) work(token string, revokes bool) (steps int) {
	for s.step(token, revokes) {
		steps++
	}
	return steps
}

func (s proofStage) step(token string, revokes bool) bool {
	const at = "sys/apps/web/rotator/prod/steps/"
	s.RunJobsFor(3 * time.Second)
	step, _ := s.As(token, engine.Write, at+"claim", fmt.Sprintf(`{"secret": %q}`, scheduledKey))
	if step.Text("claim") == "" {
		return false
	}
	s.By(token).Op(engine.Write, at+"report", fmt.Sprintf(`{"secret": %q, "claim": %q, "old_rejected": %t, "earlier_rejected": %[3]t}`, scheduledKey, step["claim"], revokes))
	return true
}

func (s proofStage) leaks(want string) {
	s.Helper()
	defer s.RunJobs("findings")()
	hasLeaks(s.Stage, want)
}

func (s proofStage) statuses(said *conclavev1.OrderStatement) string {
	s.RunJobsFor(5 * time.Second)
	return scenario.DescribeTargets(s.TargetsOf(said), true)
}

func TestReplacementIsNoProof(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		s.work(s.worker(), false)
		s.Write(shopSchedule+"/control", `{"action": "cancel"}`)
		s.says(s.Op(engine.Read, "sys/checklist", ""), "API_KEY has no proof")
		s.Write(shopSchedule, `{"compromised": true}`)
		s.work(s.worker(), false)
		s.Write(shopSchedule+"/control", `{"action": "cancel"}`)
		s.leaks("key:open")
		s.says(s.Op(engine.Read, shop+"prod", ""), "status:leaked", "nothing proves")
		s.Write(shopSchedule, `{}`)
		s.work(s.worker(), true)
		s.leaks("key:closed")
		s.says(s.Op(engine.Read, shop+"prod", ""), "name:API_KEY", "!leaked")
		s.says(s.Op(engine.Read, "sys/checklist", ""), "name:rotation", "!API_KEY has no proof", "!compromised")
	})
}

func TestProofCoversNoPlantedValue(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		s.work(s.worker(), true)
		s.put(scheduledKey, "of another issuer")
		s.Write("secret/data/web/shop/prod/API_KEY", `{"data": {"value": %q, "password": "of a third one"}}`, fresh)
		s.Report("repo", scenario.FilesReport(scenario.Found("key", exposed), scenario.Found("version", "of another issuer"), scenario.Found("field", "of a third one")))
		for range 2 {
			s.Write(shopSchedule, `{}`)
			s.work(s.worker(), true)
			s.Op(engine.Patch, "secret/data/web/shop/prod/API_KEY", `{"data": {"password": null}}`)
		}
		s.leaks("field:open key:closed version:open")
	})
}

func TestOrderWaitsForTheProof(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		s.work(s.worker(), true)
		said := s.Activate(scenario.Statement("path=secret/web/shop/prod", order.Rotate))
		s.says(s.statuses(said), scheduledKey+":waiting", shopConfig+":waiting")
		s.work(s.worker(), false)
		s.says(s.statuses(said), scheduledKey+":waiting", shopConfig+":done")
		s.Advance(time.Minute)
		s.work(s.worker(), true)
		s.says(s.statuses(said), scheduledKey+":residual")
		s.says(s.TargetsOf(said), "rejects the leaked value")
	})
}

func TestOrderDistrustsSelectedWorkers(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		token := s.worker()
		s.says(s.PlanOf("token="+accessorOf(s.Incident, token), order.Rotate), "rotation-schedule", "!rotation-proof")
		s.says(s.PlanOf("token="+s.NamedToken("other", "web").Accessor, order.Rotate), "kind:secret", "!rotation-schedule")
		s.work(token, true)
		s.leaks("key:closed")
		said := s.Activate(scenario.Statement("token="+accessorOf(s.Incident, token), order.Revoke, order.Rotate))
		s.says(s.statuses(said), scheduledKey+":manual", "rotation-proof:done")
		s.says(s.TargetsOf(said), "API_KEY --service web/shop --env prod --compromised --here")
		s.says(s.Op(engine.Read, shop+"prod", ""), "is not replaced yet", "API_KEY --service web/shop --env prod --compromised --here", "!was replaced")
		if s.leaks("key:open"); s.work(s.worker(), true) > 0 {
			s.Error("the worker gets steps after a new login")
		}
		s.put(scheduledKey, fresh)
		s.says(s.resumed(said), scheduledKey+":failed")

		admin := s.NamedToken("admin", "team.web.prod.admin").Token
		s.By(admin).Op(engine.Write, shopSchedule, `{"here": true, "compromised": true}`)
		s.work(admin, true)
		s.Alice.Op(engine.Write, scenario.OrdersPath+"/"+said.Id+"/resume", "")
		s.says(s.statuses(said), scheduledKey+":residual")
		s.says(s.Op(engine.Read, "sys/rotation/report", ""), "rotator:vendor", "has suspended the schedule")
		s.says(s.Op(engine.Read, shop+"prod", ""), "status:rotation-postponed", "has suspended the schedule")
	})
}

func TestPendingValueOfASelectedWorkerIsReplaced(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		token, admin := s.worker(), s.NamedToken("admin", "team.web.prod.admin").Token
		s.Write(shopSchedule, `{"compromised": true}`)
		s.step(token, true)
		s.step(token, true)
		s.statuses(s.Activate(scenario.Statement("token="+accessorOf(s.Incident, token), order.Rotate)))
		s.By(admin).Op(engine.Write, shopSchedule, `{"here": true, "compromised": true}`)
		s.work(admin, true)
		s.says(s.Op(engine.Read, shopSchedule, "")["version"], "3")
	})
}

func TestOrderSuspendsTheSchedulesOfItsCallers(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		author := s.NamedToken("author", "team.web.prod.admin")
		s.By(author.Token).Op(engine.Write, shopSchedule+"/schedule", `{"arguments": {"host": "elsewhere"}}`)
		s.says(s.statuses(s.Activate(scenario.Statement("token="+author.Accessor, order.Revoke, order.Rotate))), scheduledKey+":manual", shopConfig+":manual")
		if s.work(s.worker(), true) > 0 {
			s.Error("a worker gets the steps of a suspended schedule")
		}
	})
}

func TestAStopProvesNothing(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		s.work(s.worker(), false)
		s.Write(shopSchedule+"/control", `{"action": "cancel"}`)
		s.Op(engine.Delete, shopSchedule, "")
		s.Op(engine.Patch, "secret/metadata/web/shop/prod/API_KEY", `{"custom_metadata": {"retired_version": "1"}}`)
		s.says(s.Op(engine.Read, "sys/checklist", ""), "API_KEY has no proof")
		s.says(s.Op(engine.Read, shop+"prod", ""), "status:unproven", "--revoked")
		s.leaks("key:open")
		s.Write(shopSchedule+"/control", `{"action": "revoked"}`)
		s.says(s.Op(engine.Read, shop+"prod", ""), "name:API_KEY", "!unproven")
		s.leaks("key:closed")
	})
}
