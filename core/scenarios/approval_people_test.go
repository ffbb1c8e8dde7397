package scenarios_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
)

func TestOnlyASecondPersonApproves(t *testing.T) {
	o := newOffice(t)
	o.members("alice", "bob")
	alias := func(by *coretest.Stage, method, name string) {
		accessor := o.JSON(read, "sys/auth/"+method, "")["accessor"]
		by.JSON(write, "identity/entity-alias", fmt.Sprintf(`{"name": %q, "mount_accessor": %q, "canonical_id": %q}`, name, accessor, o.entity("bob")))
	}
	password := fmt.Sprintf(`{"password": %q}`, state.NewID())
	user := func(method string, creator, attacher *coretest.Stage) *coretest.Stage {
		o.JSON(write, "sys/auth/"+method, `{"type": "userpass"}`)
		creator.JSON(write, "auth/"+method+"/users/bob", password)
		alias(attacher, method, "bob")
		return login(o.Stage, "auth/"+method+"/login/bob", password)
	}
	o.JSON(write, "sys/auth/approle", `{"type": "approle"}`)
	o.JSON(write, "auth/approle/role/ci", `{"role_id": "ci"}`)
	alias(o.Stage, "approle", "ci")
	machine := fmt.Sprintf(`{"role_id": "ci", "secret_id": %q}`, o.JSON(write, "auth/approle/role/ci/secret-id", "")["secret_id"])
	orphan := login(o.alice, "auth/token/create-orphan", "{}")

	const created = "that the requester created"
	for _, requester := range []*coretest.Stage{o.alice, login(o.alice, "auth/token/create", "{}"), orphan} {
		r := ask(requester, read, secretPath, "")
		for caller, why := range map[*coretest.Stage]string{
			o.Stage:                       "without an entity",
			o.WithToken(o.Init.RootToken): "without an entity",
			o.WithToken(""):               "requires a client certificate",
			o.Person("alice"):             "their own request",
			o.carol:                       "not an approver",
			login(o.Person("bob"), "auth/token/create", "{}"): "child token",
			login(o.Stage, "auth/approle/login", machine):     "login of a person",
			o.alice.Person("bob"):                             created,
			o.alice.Person("bob").Person("bob"):               created,
			orphan.Person("bob"):                              created,
			user(state.NewID(), o.alice, o.Stage):             created,
			user(state.NewID(), o.Stage, o.alice):             created,
		} {
			caller.Rejects(write, r.path+"/approve", "", why)
		}
		r.fails("needs further approval")
		r.approvedBy(user(state.NewID(), o.Stage, o.Stage)).unwrap()
	}
}

func TestOnePersonApprovesOnce(t *testing.T) {
	o := newOffice(t)
	ask(o.alice, write, requirementPath, `{"approvers": ["bob", "carol"], "approvals": 2}`).approvedBy(o.bob).unwrap()
	r := ask(o.alice, read, secretPath, "").approvedBy(o.bob, o.Person("bob"))
	r.fails("needs further approval")
	r.approvedBy(o.carol).unwrap()

	r = ask(o.alice, read, secretPath, "").approvedBy(o.bob, o.carol)
	o.JSON(write, "identity/entity/merge", fmt.Sprintf(`{"to_entity_id": %q, "from_entity_ids": [%q]}`, o.entity("bob"), o.entity("carol")))
	r.fails("needs further approval")
}

func TestBoundCertificateFollowsItsEntity(t *testing.T) {
	o := newOffice(t)
	o.policy("mounts", `path "sys/mounts" { capabilities = ["read"] }`)
	o.JSON(write, "identity/entity/name/bob", `{"policies": ["mounts"]}`)
	o.bob.JSON(read, "sys/mounts", "")
	o.JSON(write, "identity/entity/name/bob", `{"disabled": true}`)
	o.bob.Rejects(read, "sys/mounts", "", "disabled")
	o.JSON(remove, "identity/entity/name/alice", "")
	o.alice.Rejects(read, "sys/mounts", "", "revoked")
}

func TestExceptionsNeedASecondPerson(t *testing.T) {
	o := newOffice(t)
	const approve = "sys/rotation/approve/secret/prod/root"
	exception := fmt.Sprintf(`{"reason": "vendor", "expires": %q}`, o.Node.Clock.Add(time.Hour).Format(time.RFC3339))
	o.alice.JSON(write, "sys/rotation/exceptions/secret/prod/root", exception)
	o.Rejects(write, approve, "", "without an entity")
	o.Person("alice").Rejects(write, approve, "", "their own")
	o.alice.Person("dave").Rejects(write, approve, "", "that the requester created")
	o.Person("dave").JSON(write, approve, "")

	o.JSON(write, "sys/rotation/exceptions/secret/prod/root", exception)
	o.alice.Rejects(write, approve, "", "that the requester created")
}

func (o *office) unbound(name string) *coretest.Stage {
	return o.Certified(&conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_OPERATOR})
}

func TestUnboundCertificateIsNotAnotherPerson(t *testing.T) {
	o := newOffice(t)
	r := ask(o.unbound("bob"), read, secretPath, "")
	o.bob.Rejects(write, r.path+"/approve", "", "their own request")
	r.approvedBy(o.carol).unwrap()
}

func TestUnboundCertificateReplacesNoBoundOne(t *testing.T) {
	o := newOffice(t)
	o.unbound("dave")
	o.JSON(write, "sys/ca/rotate", "{}")
	o.unbound("alice")
	o.Person("dave")
	renewed := map[any]any{}
	for _, item := range o.JSON(read, "sys/ca", "")["former"].(map[string]any)["certificates"].([]any) {
		certificate := item.(map[string]any)
		renewed[certificate["name"]] = certificate["renewed"]
	}
	if renewed["alice"] != false || renewed["dave"] != true {
		t.Errorf("got %v, want only dave's certificate to be replaced", renewed)
	}
}

// A request remembered only its own identity and the nearest entity behind a token.
func TestSecondCredentialIsNotAnotherPerson(t *testing.T) {
	const own, creator, created = "their own request", "you created the requester's", "that the requester created"
	o := newOffice(t)
	o.policy("default", `path "secret/*" { capabilities = ["read"] } path "auth/token/create" { capabilities = ["update"] }`)
	token := func(s *coretest.Stage) *coretest.Stage { return login(s, "auth/token/create", "{}") }
	spare := &conclavev1.IssueCertificateRequest{Name: "spare", Role: conclavev1.Role_ROLE_OPERATOR}
	bob := o.Person("bob")
	byFormerAlice := o.Person("former").Person("bob")
	o.JSON(write, "identity/entity/merge", fmt.Sprintf(`{"to_entity_id": %q, "from_entity_ids": [%q]}`, o.entity("alice"), o.entity("former")))

	for name, c := range map[string]struct {
		requester, approver *coretest.Stage
		why                 string
	}{
		"token of an unbound certificate":       {token(token(o.unbound("bob"))), bob, creator},
		"certificate from an unbound one":       {o.unbound("bob").Certified(spare), bob, creator},
		"certificate for another entity":        {bob.Person("dave"), bob, creator},
		"password of another entity":            {token(newUser(bob, "erin")), bob, creator},
		"unmerged entity":                       {newUser(o.Stage, "bob"), bob, own},
		"token of an unmerged entity":           {token(newUser(o.Stage, "bob")), bob, own},
		"approver's creator before their merge": {o.alice, byFormerAlice, created},
	} {
		r := ask(c.requester, read, secretPath, "")
		_, err := o.Do(c.approver.Request(write, r.path+"/approve", text("")))
		if err == nil || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: got %v, want %q", name, err, c.why)
		}
		r.approvedBy(o.carol).unwrap()
	}
}

// Approvers were compared with the requester, but not with each other.
func TestSecondCredentialGivesNoSecondApproval(t *testing.T) {
	o := newOffice(t)
	ask(o.alice, write, requirementPath, `{"approvers": ["bob", "carol"], "approvals": 2}`).approvedBy(o.bob).unwrap()
	byBob := o.Person("bob").Person("carol")
	for first, second := range map[*coretest.Stage]*coretest.Stage{o.bob: byBob, byBob: o.bob} {
		r := ask(o.alice, read, secretPath, "").approvedBy(first)
		second.Rejects(write, r.path+"/approve", "", "earlier approver")
		r.fails("needs further approval")
		r.approvedBy(o.carol, o.bob).unwrap()
	}
}
