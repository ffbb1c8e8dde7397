package lifecycle_test

import (
	"crypto/sha256"
	"fmt"
	"path"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	prodConfig = "secret/data/web/orders/prod/config"
	promoteKey = `{"from": "dev", "promote": ["KEY"]}`
	setPort    = `{"set": [{"name": "PORT", "value": "2"}]}`
)

// office has an operator, the team's admin, and a developer in dev.
type office struct {
	service
	lead, dana service
	orders     *scenario.Incident
}

func directory() engine.Engine {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	return staff
}

func newOffice(t *testing.T) office {
	t.Parallel()
	o := office{orders: scenario.NewIncident(t, directory())}
	o.Stage = o.orders.Stage
	o.Write("sys/auth/staff", `{"type": "staff"}`)
	o.Write("sys/teams/web", `{"admins": "lead"}`)
	o.lead = o.login("lead")
	o.lead.Write("sys/services/web/orders", `{}`)
	o.dana = o.join("dana", "developer", "dev")
	o.lead.store(dev, "KEY", "example-dev")
	o.lead.store(prod, "PORT", "1")
	o.lead.store(prod, "KEY", "example-prod")
	return o
}

func (o office) login(name string) service {
	token, _ := o.By("").Login("staff", `{"name": "`+name+`"}`)
	return service{o.By(token)}
}

func (o office) join(name, role, environment string) service {
	o.lead.Write("sys/teams/web/add", `{"member": %q, "role": %q, "environments": [%q]}`, name, role, environment)
	return o.login(name)
}

func proposing(change string) string { return `{"reason": "test", "change": ` + change + `}` }

// propose returns the path of the proposal.
func (s service) propose(change string) string {
	s.Helper()
	return s.Must(engine.Write, prod+"/proposals", &conclavev1.CallRequest{Input: []byte(proposing(change))}).(*conclavev1.VariableProposal).Request.Path
}

func (s service) review(at string, reveal ...string) *conclavev1.VariableProposal {
	s.Helper()
	return s.Must(engine.Read, at, &conclavev1.ReadProposalRequest{Reveal: reveal}).(*conclavev1.VariableProposal)
}

func (o office) storesValues(at string) bool {
	v, err := o.Services.Host.View()
	if err != nil {
		o.Fatal(err)
	}
	r, err := state.Read(v.Begin(false), "core/approvals/requests/"+path.Base(at), new(peerv1.ApprovalRecord))
	return err != nil || r.Proposed != nil
}

func TestProposalIsAppliedOnceByAReviewer(t *testing.T) {
	o := newOffice(t)
	o.AddWebhook("chat", scenario.Receive(t, nil).URL, "approval.*")
	viewer, at := o.join("vic", "viewer", "prod"), o.dana.propose(promoteKey)
	o.expect(o.PendingEvents(), "approval.requested", "owner:web", "environment:prod", "!example")
	o.expect(o.dana.Op(engine.Read, prod, ""), "proposable:true")
	o.dana.Rejects(engine.Write, prod, setPort, "requires the developer role")
	viewer.Rejects(engine.Write, prod+"/proposals", proposing(setPort), "requires the developer role")
	viewer.Rejects(engine.Read, at, "", "no such")
	o.dana.Rejects(engine.Write, at+"/apply", "", "their own")
	o.dana.Rejects(engine.Read, at, `{"reveal": "KEY"}`, "their own")
	o.lead.Rejects(engine.Write, o.lead.propose(setPort)+"/apply", "", "their own")
	o.lead.Rejects(engine.Write, dev+"/proposals/"+path.Base(at)+"/apply", "", "no such")
	o.expect(o.review(at), "state:pending", "changes:<nil>", "!KEY")

	request := "sys/approvals/" + path.Base(at)
	o.lead.Rejects(engine.Write, request+"/approve", "", "a reviewer applies it")
	o.lead.Rejects(engine.Write, "sys/control-group/authorize", `{"accessor": "`+path.Base(at)+`"}`, "a reviewer applies it")
	o.dana.Rejects(engine.Write, request+"/run", "", "a reviewer applies it")

	// It outlasts the login, the source's value, and the version that it was based on.
	o.lead.store(prod, "PORT", "3")
	at = o.dana.propose(promoteKey)
	o.dana.Write("auth/token/revoke-self", `{}`)
	o.lead.store(dev, "KEY", "example-later")
	for i := range 12 {
		o.lead.store(prod, "PORT", fmt.Sprint(i))
	}
	o.expect(lines(o.lead.review(at).Changes), "<KEY change ?>? dev>")
	o.expect(lines(o.lead.review(at, "KEY", "PORT").Changes), "<KEY change ?>example-dev dev>", "!PORT")
	o.expect(o.storesValues(at), "true")
	o.expect(o.lead.Write(at+"/apply", `{}`), "changed:[KEY]")
	o.lead.Rejects(engine.Write, at+"/apply", "", "already applied")
	o.expect(o.storesValues(at), "false")
	o.expect(o.Must(engine.Read, prodConfig, new(conclavev1.GetRequest)), "example-dev")
	o.expect(o.historyView(prod, "KEY"), `dana": <KEY change`)
	o.expect(o.AuditText(), "variables_revealed", "proposer_entity", "!example-dev")
}

func TestProposalConfirmsNoGuess(t *testing.T) {
	o := newOffice(t)
	const guess = `{"set": [{"name": "KEY", "value": %q}], "base_version": 1}`
	right, wrong := o.dana.propose(fmt.Sprintf(guess, "example-prod")), o.dana.propose(fmt.Sprintf(guess, "example-else"))
	o.expect(lines(o.lead.review(right, "KEY").Changes), "<KEY unchanged ?>? >")
	a, b := o.dana.review(right), o.dana.review(wrong)
	if !proto.Equal(a.Changes, b.Changes) || a.Request.CannotApprove != b.Request.CannotApprove {
		t.Errorf("a right guess gets %v, and a wrong one %v", a, b)
	}
	o.expect(lines(o.dana.review(o.dana.propose(`{"set": [{"name": "PORT", "value": "1"}]}`)).Changes), "<PORT change ?>1 >")
	o.expect(o.dana.review(o.dana.propose(`{"rollback": 1}`)).Changes, "restored_version:1", "entries:[]", "!KEY", "!PORT")
	for change, want := range map[string]string{
		`{}`: "specify variables", `{"unset": ["NONE"]}`: "no variable", `{"rollback": 9}`: "no such earlier version",
		`{"from": "prod", "promote": ["KEY"]}`: "must be able to read", `{"set": [{"name": "NODE_OPTIONS"}]}`: "how programs run",
	} {
		o.dana.Rejects(engine.Write, prod+"/proposals", proposing(change), want)
	}
	o.dana.Rejects(engine.Write, prod+"/proposals", `{"change": `+setPort+`}`, "needs a reason")
}

func TestProposalConflictsAndEnds(t *testing.T) {
	o := newOffice(t)
	conflicting, rollback, late := o.dana.propose(setPort), o.dana.propose(`{"rollback": 1}`), o.dana.propose(promoteKey)
	o.lead.store(prod, "PORT", "3")
	o.expect(o.lead.review(conflicting), "conflict", "changed PORT", "can_approve:false")
	o.lead.Rejects(engine.Write, conflicting+"/apply", "", "changed PORT")
	o.lead.Rejects(engine.Write, rollback+"/apply", "", "changed PORT")
	o.lead.Write("sys/approvals/"+path.Base(conflicting)+"/deny", `{}`)
	o.expect(o.storesValues(conflicting), "false")
	o.lead.Rejects(engine.Write, conflicting+"/apply", "", "was denied")
	o.expect(o.lead.Write(o.dana.propose(`{"restore": "PORT"}`)+"/apply", `{}`), "changed:[PORT]")
	o.lead.Write("sys/teams/web/dev/add", `{"member": "dana", "role": "viewer"}`)
	o.lead.Rejects(engine.Write, late+"/apply", "", "not a developer")
	o.Advance(7*24*time.Hour + time.Second)
	o.login("lead").Rejects(engine.Read, late, "", "no such")
}

func TestProposalIsVoidInARebuiltCluster(t *testing.T) {
	o := newOffice(t)
	at, saved, shares := o.dana.propose(setPort), o.Snapshot(), o.Init.Shares
	o.Stage = scenario.NewWithID(t, "second", directory()).Unseal()
	o.MustRestore(&snapshot.Request{Shares: shares}, saved)
	o.Op(engine.Write, "sys/hold/confirm", "")
	o.login("lead").Rejects(engine.Write, at+"/apply", "", "no such")
	o.login("lead").Write(o.login("dana").propose(setPort)+"/apply", `{}`)
}

func TestProposalShowsWhereCredentialsGo(t *testing.T) {
	o := newOffice(t)
	port := o.dana.propose(setPort)
	seen := o.lead.review(port).Changes.Version
	const text = "https://x7Kq2mVb91LpWz44.example:${PORT}/${KEY}"
	url := o.dana.propose(`{"set": [{"name": "URL", "reference": true, "value": "` + text + `"}]}`)
	o.expect(lines(o.lead.review(url).Changes), text, "includes the credential KEY;")
	o.lead.Write(url+"/apply", `{}`)
	o.lead.Rejects(engine.Write, port+"/apply", fmt.Sprintf(`{"base_version": %d}`, seen), "changed URL")
	o.expect(lines(o.lead.review(port).Changes), "is used by URL=", "the credential KEY")

	shared := o.dana.propose(`{"grant": true, "set": [{"name": "DB", "reference": true, "value": "${secret/web/shared/prod/db#password}"}]}`)
	o.expect(o.lead.review(shared), "DB refers to", "can_approve:false")
	o.lead.Write("secret/data/web/shared/prod/db", `{"data": {"password": "shared"}}`)
	o.lead.Rejects(engine.Write, shared+"/apply", "", "confirm that")
	o.expect(o.lead.Write(shared+"/apply", `{"grant": true}`), "granted:[secret/data/web/shared/prod/db]")
}

func TestProposalCarriesLeaks(t *testing.T) {
	o := newOffice(t)
	before := o.dana.propose(promoteKey)
	o.dana.Write(dev+"/leaked", `{"names": ["KEY"]}`)
	after := o.dana.propose(promoteKey)
	o.dana.store(dev, "KEY", "example-next")
	o.expect(lines(o.lead.review(before).Changes), "KEY leaked:")
	o.Op(engine.Delete, "secret/metadata/web/orders/dev/config", "")
	o.expect(o.lead.Write(after+"/apply", `{}`), "KEY has a leaked")
	o.expect(o.statuses(prod), "<KEY credential leaked>")
}

func TestProposalRespectsGuards(t *testing.T) {
	for name, guard := range map[string]func(office) (want string){
		"order for the source":            quarantine("path=secret/web/orders/dev/config"),
		"order for the destination":       quarantine("path=secret/web/orders/prod/config"),
		"order for the proposer":          quarantine("entity=dana"),
		"requirement for the source":      requirement("dev"),
		"requirement for the destination": requirement("prod"),
	} {
		t.Run(name, func(t *testing.T) {
			o := newOffice(t)
			at := o.dana.propose(promoteKey)
			want := guard(o)
			o.lead.Rejects(engine.Read, at, `{"reveal": "KEY"}`, want)
			if o.lead.Rejects(engine.Write, at+"/apply", "", want); name != "requirement for the destination" {
				o.dana.Rejects(engine.Write, prod+"/proposals", proposing(promoteKey), want)
			}
		})
	}
}

func quarantine(selector string) func(office) string {
	return func(o office) string {
		o.orders.Activate(scenario.Statement(selector, "quarantine"))
		return "break-glass"
	}
}

func requirement(environment string) func(office) string {
	return func(o office) string {
		o.Write("sys/approval-requirements/secret/web/orders/"+environment+"/config", `{"approvers": ["lead"]}`)
		return "requires approval"
	}
}

func TestProposalCountsInALeaversReport(t *testing.T) {
	o := newOffice(t)
	o.lead.Write(o.dana.propose(`{"set": [{"name": "MAIL_KEY", "value": "example-mail"}, {"name": "SMS_KEY", "value": "example-sms"}]}`)+"/apply", `{}`)
	o.lead.Write("sys/variables/web/orders/staging", `{"from": "prod", "promote": "SMS_KEY"}`)
	o.lead.store(prod, "SMS_KEY", "example-new")
	o.expect(o.lead.Write("sys/teams/web/remove", `{"member": "dana"}`), "fields:[MAIL_KEY]", "fields:[SMS_KEY]",
		"commands:[conclave env set MAIL_KEY --service web/orders --env prod]", "commands:[conclave env set SMS_KEY --service web/orders --env staging]")
}

func TestProposalOfAValueThatLeaksMeanwhile(t *testing.T) {
	o, key := newOffice(t), fmt.Sprintf("%x", sha256.Sum256([]byte(t.Name())))
	o.dana.store(dev, "KEY", key)
	at := o.dana.propose(`{"set": [{"name": "KEY", "value": "` + key + `"}]}`)
	o.dana.Write(dev+"/leaked", `{"names": ["KEY"]}`)
	o.expect(o.join("rita", "developer", "prod").Write(at+"/apply", `{}`), "KEY has a leaked")
	o.expect(o.statuses(prod), "<KEY credential leaked>")
}

func TestProposalShowsItsLabel(t *testing.T) {
	o := newOffice(t)
	o.Op(engine.Delete, "secret/metadata/web/orders/prod/config", "")
	o.expect(o.lead.review(o.dana.propose(`{"set": [{"name": "A"}], "sensitivity": "low"}`)), "the sensitivity")
}
