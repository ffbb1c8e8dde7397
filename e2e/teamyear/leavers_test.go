//go:build accept && linux

package teamyear

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const production = "web/orders/prod"

// privileged is a member who collects credentials besides their login, and weakens controls.
type privileged struct {
	*year
	name, entity string
	// credentials report whether they work. They are by the text that a report must then have.
	credentials map[string]func() bool
	// granted and weakened are texts that the pack must have.
	granted, weakened []string
}

func readsProduction(s *coretest.Stage) func() bool {
	return func() bool {
		_, err := s.Try(engine.Read, "secret/data/"+production+"/config", "")
		return err == nil
	}
}

func (p *privileged) grant(credential string, s *coretest.Stage, entry string) {
	p.credentials[credential], p.granted = readsProduction(s), append(p.granted, entry)
}

var privileges = []func(*privileged){
	(*privileged).weakenControls,
	func(p *privileged) {
		in := &conclavev1.IssueCertificateRequest{Name: p.name, Role: conclavev1.Role_ROLE_OPERATOR, Entity: p.entity}
		p.grant("operator certificate", p.Certified(in), "operator certificate for "+p.name)
	},
	func(p *privileged) {
		in := &conclavev1.IssueCertificateRequest{Name: p.name + "-laptop", Role: conclavev1.Role_ROLE_CLIENT, Policies: []string{"reader"}, Entity: p.entity}
		p.grant("certificate "+in.Name, p.Certified(in), "certificate for "+in.Name)
	},
	func(p *privileged) {
		token, _ := p.By("").Login("staff", `{"name": "`+p.name+`", "policies": ["reader", "creator"]}`)
		created := p.By(token).Must(engine.Write, "auth/token/create-orphan", &conclavev1.CreateTokenRequest{Policies: []string{"reader"}, DisplayName: p.name}).(*conclavev1.LoginResponse)
		p.credentials["policy reader"], p.credentials[created.Accessor] = readsProduction(p.WithToken(token)), readsProduction(p.WithToken(created.Token))
	},
	func(p *privileged) {
		p.Write("identity/entity/id/"+p.entity, `{"policies": ["reader"]}`)
		p.grant("policy reader", p.WithToken(p.token(p.name)), "identity/entity/id/"+p.entity)
	},
	func(p *privileged) {
		in := &conclavev1.CreateServiceTokenRequest{Name: p.name, TtlSeconds: 600}
		created := p.as(p.name).Must(engine.Write, "sys/apps/"+production+"/tokens", in).(*conclavev1.ServiceToken)
		p.grant(created.Id, p.WithToken(created.GetService()[strings.LastIndex(created.GetService(), ".")+1:]), "created the service token "+p.name)
	},
	(*privileged).inviteAsOperator,
	(*privileged).runWithShortLivedVariables,
}

func (p *privileged) inviteAsOperator() {
	p.Write("identity/entity-alias", `{"name": %q, "canonical_id": %q, "mount_accessor": %q}`, p.name, p.entity, p.MethodAccessor("userpass"))
	in := &conclavev1.CreateInvitationRequest{Name: p.name, Operator: true, Replace: true}
	p.Write("auth/userpass/users/"+p.name, `{"password": %q}`, p.key().text)
	invitation := p.Must(engine.Write, "sys/enrollment/invitations", in).(*conclavev1.EnrollmentToken)
	request := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: scenario.CSR(p)})
	accept := &conclavev1.AcceptInvitationRequest{Token: invitation.Token, Password: strings.Join(strings.Split(invitation.Id, ""), " "), Csr: string(request)}
	p.granted = append(p.granted, "userpass:"+p.name)
	p.credentials["an invitation as an operator"] = func() bool { // the first of two steps changes nothing
		guest := p.By("")
		_, err := guest.Do(guest.Request(engine.Write, "sys/enrollment/accept", accept))
		return err == nil
	}
}

// runWithShortLivedVariables gets what "conclave run" gets for them.
func (p *privileged) runWithShortLivedVariables() {
	own := p.as(p.name)
	leased := own.Must(engine.Read, "database/creds/web.prod.orders", new(conclavev1.Nothing)).(*conclavev1.Leased)
	p.credentials[leased.Lease.Id] = func() bool { return p.bank.Has(0) != nil }
	own.Write("identity/oidc/issue/web.prod.cloud", `{}`)
	p.credentials["web.prod.cloud"] = func() bool { return true } // nothing revokes an identity token
}

func (p *privileged) weakenControls() {
	own, variable := p.as(p.name), strings.ToUpper(p.name)+"_KEY"
	own.Write("sys/variables/"+production, `{"set": [{"name": %q, "value": %q}]}`, variable, p.key().text)
	if p.random.IntN(2) == 0 {
		own.Write("sys/variables/"+production+"/annotate", `{"variable": %q, "declared": "setting"}`, variable)
		p.weakened = append(p.weakened, "declared "+variable+" a setting")
		return
	}
	schedule := "sys/apps/" + production + "/rotations/" + variable
	own.Write(schedule+"/schedule", `{"rotator": "random", "every": "30d"}`)
	own.Op(engine.Delete, schedule, "")
	p.weakened = append(p.weakened, variable+","+p.name+",stopped the rotation schedule")
}

// endings return what their report says may still work.
var endings = map[string]func(*privileged) any{
	"removal": func(p *privileged) any {
		return p.as(lead).Must(engine.Write, "sys/teams/web/remove", &conclavev1.RemoveTeamMemberRequest{Member: "staff:" + p.name}).(*conclavev1.MemberReport).Remains
	},
	"offboarding": func(p *privileged) any {
		return p.Must(engine.Write, "sys/access/offboard", &conclavev1.OffboardRequest{Person: "staff:" + p.name}).(*conclavev1.MemberReport).Remains
	},
	"order": func(p *privileged) any {
		said := p.Activate(scenario.Statement("entity="+p.entity, order.Revoke, order.Disable))
		<-time.After(time.Minute)
		exclusions, err := json.Marshal(p.Alice.Op(engine.Read, scenario.OrdersPath+"/"+said.Id, "")["exclusions"])
		p.ok(err)
		return []any{string(exclusions), slices.DeleteFunc(p.TargetsOf(said), func(x *conclavev1.OrderTarget) bool { return x.Status == order.Done })}
	},
}

func TestEachCredentialOfALeaverIsReported(t *testing.T) {
	t.Parallel()
	seed := testsize.Seed(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		y := newYear(t, rand.New(rand.NewPCG(seed, 0)), map[string]int{})
		began := y.now()
		y.preparePrivileges()
		var granted, weakened []string
		for n := range testsize.Rounds(100, 24) {
			p := &privileged{year: y, name: fmt.Sprintf("leaver%03d", n), credentials: map[string]func() bool{}}
			p.entity = y.as(lead).Write("sys/teams/web/add", `{"member": "staff:%s", "role": "admin", "environments": "dev,staging,prod"}`, p.name)["entity_id"].(string)
			p.credentials["the login"] = readsProduction(y.WithToken(y.token(p.name)))
			for _, give := range privileges {
				if n < len(endings) || y.random.IntN(2) == 0 {
					give(p)
				}
			}
			for text, works := range p.credentials {
				y.expect(works(), "%s of %s has never worked", text, p.name)
			}
			first := keys(endings)[n%len(endings)]
			if p.end(first); first == "removal" {
				p.end(pick(y, []string{"offboarding", "order"}))
			}
			y.Advance(time.Minute) // an app can have only some service tokens
			granted, weakened = append(granted, append(p.granted, "staff:"+p.name)...), append(weakened, p.weakened...)
		}
		pack := packOf(y.Stage, "gdpr", began.Add(-time.Second))
		y.expectEntries(pack, granted, "access", "members")
		y.expectEntries(pack, weakened, "controls")
		y.expect(y.seen["a credential remained"] > 0, "no credential has outlasted a removal")
	})
}

func (y *year) preparePrivileges() {
	y.Policy("reader", `path "secret/data/web/*" { capabilities = ["read"] }`)
	y.Policy("creator", `path "auth/token/create-orphan" { capabilities = ["update", "sudo"] }`)
	y.Write("sys/auth/userpass", `{"type": "userpass"}`)
	y.Write("sys/teams/web", `{"short_lived": true}`)
	y.Write("sys/mounts/database", `{"type": "bank"}`)
	y.Write("identity/oidc/config", `{"issuer": "https://127.0.0.1"}`)
	y.Write("identity/oidc/role/web.prod.cloud", `{"key": "default"}`)
}

func (p *privileged) end(ending string) {
	defer p.RunJobs()()
	report := fmt.Sprint(endings[ending](p))
	for _, text := range keys(p.credentials) {
		works := p.credentials[text]()
		// The entity's policy applies to each of its credentials.
		isListed := strings.Contains(report, text) || text == "the login" && strings.Contains(report, "policy reader")
		if works && !isListed {
			p.Errorf("%s of %s still works, but the report of the %s has only %s", text, p.name, ending, report)
		}
		p.saw("a credential remained", works)
	}
	if ending == "offboarding" {
		p.checkLaterReport()
	}
}

// checkLaterReport is for a disabled person, whose report must list only what works.
func (p *privileged) checkLaterReport() {
	in := &conclavev1.RemoveTeamMemberRequest{Member: "staff:" + p.name, DryRun: true, KeepRoles: true}
	report := fmt.Sprint(p.as(lead).Must(engine.Write, "sys/teams/web/remove", in).(*conclavev1.MemberReport).Remains)
	for _, text := range keys(p.credentials) {
		if strings.Contains(report, text) && !p.credentials[text]() {
			p.Errorf("%s of %s does not work, but a later report has %s", text, p.name, report)
		}
	}
}

func packOf(s *scenario.Stage, framework string, since time.Time) fs.FS {
	p := s.Must(engine.Write, "sys/evidence/packs", &conclavev1.CreateEvidenceRequest{Framework: framework, Since: timestamppb.New(since)}).(*conclavev1.EvidencePack)
	var archive []byte
	for number := range p.Parts {
		archive = slices.Concat(archive, s.Must(engine.Read, fmt.Sprintf("sys/evidence/packs/%s/parts/%d", p.Id, number), new(conclavev1.Nothing)).(*conclavev1.EvidencePart).Data)
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		s.Fatal(err)
	}
	return files
}

func (y *year) expectEntries(pack fs.FS, texts []string, tables ...string) {
	var changes []byte
	for _, name := range tables {
		table, err := fs.ReadFile(pack, "items/changes/"+name+".csv")
		y.ok(err)
		changes = append(changes, table...)
	}
	for _, text := range texts {
		y.expect(bytes.Contains(changes, []byte(text)), "the pack lacks %q:\n%s", text, changes)
	}
}
