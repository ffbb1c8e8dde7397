//go:build accept && linux

package awsengine

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/ldap"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const orders = "sys/breakglass/orders"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (s *stage) as(certificate *x509.Certificate, token string) *stage {
	caller := *s.Stage
	caller.Operator, caller.Bearer = certificate, token
	return &stage{Stage: &caller, aws: s.aws}
}

func (s *stage) login(name string) (caller *stage, entity string) {
	input := toJSON(map[string]string{"name": name})
	out := s.as(nil, "").Must(engine.Write, "auth/directory/login", &conclavev1.LoginRequest{Input: []byte(input)}).(*conclavev1.LoginResponse)
	s.write("identity/entity/id/"+out.EntityId, `{"policies": "cloud"}`)
	return s.as(nil, out.Token), out.EntityId
}

// order has two approvers revoke what a selector matches, and returns the path of the order.
func (s *stage) order(selector string) string {
	approvers := map[*stage]crypto.Signer{}
	for _, name := range []string{"alice", "bob"} {
		key := must(ca.NewKey())
		in := &conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: must(ca.Request(key))}
		out := s.Must(engine.Write, "sys/certificates", in).(*conclavev1.IssueCertificateResponse)
		approvers[s.as(must(x509.ParseCertificate(out.Certificate)), "")] = key
	}
	s.write("sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2}`)
	said := &conclavev1.OrderStatement{
		Selector: []string{selector}, Actions: []string{order.Revoke, order.Disable}, Incident: "INC-7", Reason: "a test",
		Expires: timestamppb.New(time.Now().Add(time.Hour)),
	}
	for approver, key := range approvers {
		if said.Id == "" {
			said = approver.Must(engine.Write, orders, said).(*conclavev1.Order).Statement
		}
		approver.Must(engine.Write, orders+"/"+said.Id+"/approve", &conclavev1.OrderApproval{Signature: must(order.Sign(said, key))})
	}
	return orders + "/" + said.Id
}

func TestBreakGlassOrderReachesAWSAndTheDirectory(t *testing.T) {
	t.Parallel()
	directory := ldaptest.OpenLDAP(t)
	s := newStage(t, ldap.Engine())
	s.write("sys/mounts/ldap", `{"type": "ldap"}`)
	s.write("ldap/config", toJSON(directory.EngineConfig()))
	s.write("ldap/role/dev", toJSON(directory.DynamicRole()))
	s.write("identity/oidc/config", `{"issuer": "https://conclave.example"}`)
	s.write("identity/oidc/role/app", `{"key": "default"}`)
	s.write("sys/auth/directory", `{"type": "directory"}`)
	s.write("sys/policies/acl/cloud", toJSON(map[string]string{"policy": `path "+/creds/*" { capabilities = ["read"] }
		path "identity/oidc/token/app" { capabilities = ["read"] }`}))
	account := func(caller *stage) string {
		out := lease.Answer(caller.Must(engine.Read, "ldap/creds/dev", new(conclavev1.CallRequest)))
		return directory.UserDN(out.(interface{ GetUsername() string }).GetUsername())
	}
	ann, entity := s.login("ann")
	ben, _ := s.login("ben")
	hit := []issued{ann.get("creds/user", ""), ann.get("creds/deploy", ""), ann.get("creds/deploy", "")}
	spared := []issued{ben.get("creds/user", ""), ben.get("creds/deploy", "")}
	annsAccount, bensAccount := account(ann), account(ben)
	ann.get("creds/partner", "")
	s.revoke(ann.get("creds/partner", "")) // it still works, and has no lease
	s.revoke(ben.get("creds/partner", ""))
	token := toJSON(map[string]any{"token": ann.JSON(engine.Read, "identity/oidc/token/app", "")["token"]})

	path := s.order("entity=" + entity)
	testwait.Eventually(t, func() error {
		if o := s.JSON(engine.Read, path, ""); o["state"] != order.Residual {
			return fmt.Errorf("the order is %v", o)
		}
		return nil
	})
	s.accepted(false, hit...)
	s.accepted(true, spared...)
	for _, session := range hit[1:] {
		s.says(fmt.Sprint(s.aws.Policies("deploy")), `{"aws:userid":"*`+session.Arn[len(session.Arn)-12:])
	}
	if directory.Exists(annsAccount) || !directory.Exists(bensAccount) || len(s.aws.Users()) != 3 {
		t.Errorf("the order must remove only the accounts of its entity; AWS has %v", s.aws.Users())
	}
	s.says(toJSON(s.JSON(engine.Write, "identity/oidc/introspect", token)), `"active":false`)

	var residual []string
	for _, item := range s.JSON(engine.Read, path+"/targets", "")["targets"].([]any) {
		if target := item.(map[string]any); target["status"] == order.Residual {
			left := time.Until(must(time.Parse(time.RFC3339, target["residual_until"].(string)))).Round(15 * time.Minute)
			residual = append(residual, fmt.Sprintf("%s %.17s %v", target["kind"], target["id"], left))
		}
	}
	want := "lease aws/creds/partner 1h0m0s, unexpired-credential aws/creds/partner 1h0m0s, unexpired-credential identity/oidc/tok 15m0s"
	if got := strings.Join(residual, ", "); got != want {
		t.Errorf("still accepted: %s\nwant: %s", got, want)
	}
}

// An account that was moved out of binddn's sight looks like one that somebody has deleted.
func TestOrderIsNotDoneWithoutAConfirmedDeletion(t *testing.T) {
	t.Parallel()
	directory := ldaptest.OpenLDAP(t)
	e := ldap.Engine()
	create := e.External.Effects["create"]
	e.External.Effects["create"] = func(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
		call.Now = call.Now.Add(-time.Hour) // so that the settling time is over
		return create(call, data)
	}
	s := newStage(t, e)
	s.write("sys/mounts/ldap", `{"type": "ldap"}`)
	s.write("ldap/config", toJSON(directory.EngineConfig()))
	s.write("ldap/role/dev", toJSON(directory.DynamicRole()))
	s.write("sys/auth/directory", `{"type": "directory"}`)
	s.write("sys/policies/acl/cloud", toJSON(map[string]string{"policy": `path "ldap/creds/*" { capabilities = ["read"] }`}))
	ann, entity := s.login("ann")
	out := lease.Answer(ann.Must(engine.Read, "ldap/creds/dev", new(conclavev1.CallRequest)))
	directory.Delete(directory.UserDN(out.(interface{ GetUsername() string }).GetUsername()))

	path := s.order("entity=" + entity)
	testwait.Eventually(t, func() error {
		targets := toJSON(s.JSON(engine.Read, path+"/targets", ""))
		if !strings.Contains(targets, `"status":"manual"`) || !strings.Contains(targets, "not found in the directory") {
			return fmt.Errorf("the targets are %s", targets)
		}
		return nil
	})
}
