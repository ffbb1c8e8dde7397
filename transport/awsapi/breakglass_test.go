package awsapi_test

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/order"
)

const ordersPath = "sys/breakglass/orders"

type approver struct {
	coretest.Stage
	key crypto.Signer
}

func (s *stage) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *stage) newApprover(name string) *approver {
	key, err := ca.NewKey()
	s.check(err)
	request, err := ca.Request(key)
	s.check(err)
	in := &conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request, TtlSeconds: 86400}
	issued := s.Must(engine.Write, "sys/certificates", in).(*conclavev1.IssueCertificateResponse)
	a := &approver{*s.Stage, key}
	a.Operator, err = x509.ParseCertificate(issued.Certificate)
	s.check(err)
	return a
}

// settle runs the background jobs for half a minute of virtual time, and then advances the clock.
func (s *stage) settle() {
	stop := s.RunJobs()
	<-time.After(30 * time.Second)
	stop()
	s.Node.Clock = s.Node.Clock.Add(30 * time.Second)
}

// runOrder sets up approvers, runs an order, and returns its path.
func (s *stage) runOrder(selector string, actions ...string) string {
	approvers := []*approver{s.newApprover("alice"), s.newApprover("bob")}
	s.JSON(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2}`)
	s.settle()
	statement := approvers[0].Must(engine.Write, ordersPath, &conclavev1.OrderStatement{
		Selector: strings.Fields(selector), Actions: actions, Incident: "INC-7", Reason: "a test", Expires: timestamppb.New(s.Node.Clock.Add(time.Hour)),
	}).(*conclavev1.Order).Statement
	s.settle()
	path := ordersPath + "/" + statement.Id
	for _, a := range approvers {
		signature, err := order.Sign(statement, a.key)
		s.check(err)
		a.Must(engine.Write, path+"/approve", &conclavev1.OrderApproval{Signature: signature})
	}
	s.settle()
	s.settle()
	return path
}

func (s *stage) wantTarget(orderPath, id, want string) {
	s.Helper()
	got := "missing"
	for _, target := range s.Must(engine.Read, orderPath+"/targets", new(conclavev1.OrderTargetsRequest)).(*conclavev1.OrderTargets).Targets {
		if target.Id == id {
			got = target.Status
		}
	}
	if got != want {
		s.Errorf("the target %s is %s, want %s", id, got, want)
	}
}

// putPending returns the ID of a new version that is not current.
func (s session) putPending(name, value string) string {
	return s.call("PutSecretValue", `{"SecretId": %q, "SecretString": %q, "VersionStages": ["AWSPENDING"]}`, name, value).VersionID
}

func (s session) makeCurrent(name, id string) {
	current := s.call("GetSecretValue", `{"SecretId": %q}`, name).VersionID
	s.call("UpdateSecretVersionStage", `{"SecretId": %q, "VersionStage": "AWSCURRENT", "MoveToVersionId": %q, "RemoveFromVersionId": %q}`, name, id, current)
}

func TestOrderRevokesTheSessionsOfReaders(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t)
		s.put("db", "x")
		s.put("other", "x")
		single, batch, pending, writer := s.session(everything), s.session(everything), s.session(everything), s.session(everything)
		federated := s.federated()
		writer.putPending("db", "next")
		writer.call("DescribeSecret", getDB)
		single.has("db", "", "x")
		federated.has("db", "", "x")
		pending.has("db", "AWSPENDING", "next")
		batch.call("BatchGetSecretValue", `{"SecretIdList": ["other", "db"]}`)

		s.runOrder("read=secret/db since="+s.Node.Clock.Add(-time.Hour).Format(time.RFC3339), order.Revoke)
		for name, reader := range map[string]session{"single": single, "batch": batch, "pending": pending, "federated": federated} {
			if _, err := reader.try("GetSecretValue", `{"SecretId": "other"}`); aws.Code(err) != unknown && aws.Code(err) != denied {
				t.Errorf("the session %s is not rejected: %v", name, err)
			}
		}
		writer.has("other", "", "x")
	})
}

func TestOrderDisablesASecret(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t).session(everything)
		s.put("db", "x")
		s.put("other", "x")
		s.runOrder("path=secret/db", order.Disable)
		s.fails(denied, "GetSecretValue", getDB)
		s.fails(denied, "DeleteSecret", getDB)
		if batch := s.call("BatchGetSecretValue", `{"SecretIdList": ["db", "other"]}`); len(batch.SecretValues) != 1 || len(batch.Errors) != 1 {
			t.Errorf("the batch has %+v", batch)
		}
	})
}

func TestOrderRotatesWhatASessionHasRead(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t).session(everything)
		s.put("db", `{"password":"the leaked one"}`)
		s.JSON(engine.Write, "secret/metadata/db", `{"class": "password"}`)
		s.JSON(engine.Write, "sys/rotation/policies/p", `{"path": "secret/db", "max_age": "900d", "rotator": "generate"}`)
		federated := s.federated()
		leaked := []string{federated.call("GetSecretValue", getDB).VersionID, s.putPending("db", `{"password":"the next one"}`)}
		s.Policy("app", `path "secret/data/other" { capabilities = ["read"] }`) // only the read links the role to the secret

		s.wantTarget(s.runOrder("role=auth/ci/role/app", order.Revoke, order.Rotate), "secret/db", order.Done)
		federated.fails("status 400", "GetRandomPassword", `{}`)
		s.call("DeleteSecret", getDB)
		s.call("RestoreSecret", getDB)
		for _, label := range []string{"AWSPREVIOUS", "AWSPENDING"} {
			s.fails(sm.NotFound, "GetSecretValue", `{"SecretId": "db", "VersionStage": %q}`, label)
		}
		for _, id := range leaked {
			s.fails(sm.NotFound, "GetSecretValue", `{"SecretId": "db", "VersionId": %q}`, id)
		}
	})
}

// A pending version has no generation until it is current, so it counted as a replacement although
// the readers of the leaked value could read it too.
func TestExposedPendingVersionDoesNotSettleAnOrder(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t).session(everything)
		s.put("db", "leaked")
		exposed := s.putPending("db", "also leaked")
		path := s.runOrder("path=secret/db", order.Rotate)
		resume := func(want string) {
			t.Helper()
			s.JSON(engine.Write, path+"/resume", `{}`)
			s.settle()
			s.wantTarget(path, "secret/db", want)
		}
		s.makeCurrent("db", exposed)
		resume(order.Manual)
		s.put("db", "also leaked")
		resume(order.Manual)
		s.makeCurrent("db", s.putPending("db", "new"))
		resume(order.Done)
	})
}

// federated logs in by web identity, with the role auth/ci/role/app and the policy "app". It uses a
// static key, because a server would stop virtual time.
func (s *stage) federated() session {
	public, private, err := ed25519.GenerateKey(nil)
	s.check(err)
	der, err := x509.MarshalPKIXPublicKey(public)
	s.check(err)
	s.Policy("app", everything)
	s.Write("sys/auth/ci", `{"type": "jwt"}`)
	s.Write("auth/ci/config", `{"jwt_supported_algs": ["EdDSA"], "jwt_validation_pubkeys": [%q]}`, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
	s.Write("auth/ci/role/app", `{"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "token_policies": "app"}`)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: private}, nil)
	s.check(err)
	claims := jwt.Claims{Subject: "shop", Audience: jwt.Audience{"conclave"}, Expiry: jwt.NewNumericDate(s.Node.Clock.Add(time.Minute))}
	token := func(context.Context) (string, error) { return jwt.Signed(signer).Claims(claims).Serialize() }
	keys, err := aws.Federated(s, endpoint, "arn:aws:iam::000000000000:role/auth/ci/app", token).Get(s.Context())
	s.check(err)
	return session{s, keys, endpoint}
}
