package lifecycle_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

const removeEnvironment, planProd = "sys/teams/web/remove-environment", `{"environment": "prod", "dry_run": true}`

func TestRemovalCancelsProposals(t *testing.T) {
	o := newOffice(t)
	own, other := o.dana.propose(setPort), o.join("eve", "developer", "dev").propose(setPort)
	o.join("dana", "viewer", "staging")
	o.lead.Write("sys/teams/web/staging/remove", `{"member": "dana"}`)
	o.lead.Write("sys/teams/web/remove", `{"member": "dana", "dry_run": true}`)
	o.lead.review(own)
	o.lead.Write("sys/teams/web/remove", `{"member": "dana"}`)
	o.join("dana", "developer", "dev")
	o.lead.Rejects(engine.Write, own+"/apply", "", "no such")
	o.lead.review(other)
	o.Write("sys/access/offboard", `{"person": "eve"}`)
	o.lead.Rejects(engine.Read, other, "", "no such")
}

func TestRemovalLeavesNothingToANewEnvironment(t *testing.T) {
	o := newOffice(t)
	at := o.dana.propose(setPort)
	o.lead.Write("sys/sharing/secret/web/orders/prod/config", `{"with": "dana"}`)
	o.lead.Write(removeEnvironment, planProd)
	o.dana.Op(engine.Read, prodConfig, "")
	o.lead.Op(engine.Delete, "secret/metadata/web/orders/prod/config", "")
	o.lead.Write(removeEnvironment, `{"environment": "prod"}`)
	o.lead.Write("sys/teams/web/add-environment", `{"environment": "prod"}`)
	o.lead.store(prod, "KEY", "example-next")
	o.dana.Rejects(engine.Read, prodConfig, "", "the viewer role in web (prod)")
	o.dana.Rejects(engine.Read, at, "", "no such")
}

func TestRemovalPlansTheWholePurge(t *testing.T) {
	o := newOffice(t)
	o.lead.Write("secret/data/web/common/prod/db", `{"data": {"password": "shared"}}`)
	plan := o.lead.Must(engine.Write, removeEnvironment, &conclavev1.CallRequest{Input: []byte(planProd)}).(*conclavev1.TeamEnvironmentChange)
	o.expect(plan.Secrets[0], "web/orders/prod/config")
	o.Policy("keep", `path "secret/metadata/web/common/*" { capabilities = ["deny"] }`)
	restricted, _ := o.By("").Login("staff", `{"name": "lead", "policies": ["keep"]}`)
	o.By(restricted).Rejects(engine.Write, removeEnvironment, planProd, "purge secret/web/common/prod/db")
	o.Write(removeEnvironment, planProd)
	o.Write("sys/approval-requirements/secret/web/orders/prod/config", `{"approvers": ["lead"], "protect": true}`)
	o.Rejects(engine.Write, removeEnvironment, planProd, "destroying web/orders (prod)")
}
