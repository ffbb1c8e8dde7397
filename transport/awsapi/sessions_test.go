package awsapi_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

const getDB = `{"SecretId": "db"}`

func TestSessionEndsWithItsTimeItsParentOrTheAPI(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.put("db", "x")
	holder := s.holder(everything, new(conclavev1.CreateTokenRequest))
	first, short := s.sessionOf(holder), s.sessionOf(s.holder(everything, &conclavev1.CreateTokenRequest{TtlSeconds: 60}))
	s.Node.Clock = s.Node.Clock.Add(time.Hour - time.Second)
	first.has("db", "", "x")
	short.fails("ExpiredTokenException", "GetSecretValue", getDB)
	s.Node.Clock = s.Node.Clock.Add(time.Second)
	first.fails("ExpiredTokenException", "GetSecretValue", getDB)

	second, other := s.sessionOf(holder), s.session(everything)
	holder.JSON(engine.Write, "auth/token/revoke-self", `{}`)
	second.fails(unknown, "GetSecretValue", getDB)
	second.fails(unknown, "BatchGetSecretValue", `{"SecretIdList": ["db"]}`)
	second.fails(unknown, "GetRandomPassword", `{}`)

	s.JSON(engine.Delete, "sys/aws-api/config", ``)
	other.fails("not enabled", "GetSecretValue", getDB)
}

func TestCallersWhoGetNoSession(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	sum := sha256.Sum256(s.Operator.Raw)
	bound := s.holder(everything, &conclavev1.CreateTokenRequest{CertificateSha256: sum[:]})
	bound.Operator = s.Operator
	anonymous, bySession := *s.Stage, *s.Stage
	anonymous.Operator, bySession.Operator, bySession.Bearer = nil, nil, s.session(everything).keys.SessionToken
	for want, caller := range map[string]*coretest.Stage{
		"bound to a client certificate": bound, "require a token": s.Stage, "conclave login": &anonymous, "malformed": &bySession,
		"policies deny": s.holder(`path "sys/aws-api/*" { capabilities = ["deny"] }`, new(conclavev1.CreateTokenRequest)),
	} {
		if _, err := caller.Do(caller.Request(engine.Write, awssession.CredentialsPath, new(conclavev1.Nothing))); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestSignatures(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t)
		s.put("db", "x")
		holder := s.holder(everything, new(conclavev1.CreateTokenRequest))
		valid, other := s.sessionOf(holder), s.session(everything)
		for _, alter := range []func(*http.Request){
			func(r *http.Request) { r.Header.Set("X-Amz-Target", "secretsmanager.DeleteSecret") },
			func(r *http.Request) { r.Header.Set("X-Amz-Security-Token", other.keys.SessionToken) },
			func(r *http.Request) { r.Header.Del("Authorization") },
			func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader(`{"SecretId":"dc"}`)) },
			func(r *http.Request) { r.Host = "localhost" },
			func(*http.Request) { <-time.After(6 * time.Minute) },
		} {
			s.alter = alter
			valid.fails("InvalidSignatureException", "GetSecretValue", getDB)
		}
		s.alter = func(r *http.Request) { r.Host = "secretsmanager.us-east-1.amazonaws.com" }
		valid.fails("signed for AWS itself", "GetSecretValue", getDB)
		s.alter = nil
		for _, token := range []string{"", "from-aws", holder.Bearer, valid.keys.SessionToken[:40], "cva_"} {
			foreign := valid
			foreign.keys.SessionToken = token
			foreign.fails("not issued for this endpoint", "GetSecretValue", getDB)
		}
		if r := s.lastRecord(); r.Decision != "denied" || r.Edge != "aws" || r.Path != "sys/aws-api/GetSecretValue" {
			t.Errorf("the rejection is audited as %+v", r)
		}
		valid.has("db", "", "x")
	})
}

func TestNamespaces(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.put("db", "root")
	outer := s.session(everything)
	s.JSON(engine.Write, "sys/namespaces/team", `{}`)
	for _, namespace := range []string{"none", "team"} {
		outer.endpoint = endpoint + "/" + namespace
		outer.fails("not enabled", "GetSecretValue", getDB)
	}
	s.Namespace = "team"
	s.JSON(engine.Write, "sys/mounts/secret", `{"type": "kv", "options": {"version": "2"}}`)
	s.JSON(engine.Write, "sys/aws-api/config", `{"kv_mount": "secret"}`)
	s.put("db", "team")
	inner := s.session(everything)
	inner.fails(unknown, "GetSecretValue", getDB)
	outer.fails(unknown, "GetSecretValue", getDB)
	inner.endpoint = outer.endpoint
	inner.has("db", "", "team")

	s.Namespace = ""
	s.JSON(engine.Write, "sys/namespaces-lock/team", ``)
	inner.fails("locked", "GetSecretValue", getDB)
	s.JSON(engine.Write, "sys/namespaces-unlock/team", ``)
	inner.has("db", "", "team")
	s.JSON(engine.Delete, "sys/namespaces/team", ``)
	inner.fails("not enabled", "GetSecretValue", getDB)
}

// A missing mount looked like a missing secret, so a forced deletion reported success.
func TestMovedMountIsNotAMissingSecret(t *testing.T) {
	t.Parallel()
	s := newStage(t).session(everything)
	s.put("db", "x")
	s.JSON(engine.Write, "sys/remount", `{"from": "secret", "to": "moved"}`)
	s.fails("moved or disabled", "DeleteSecret", `{"SecretId": "db", "ForceDeleteWithoutRecovery": true}`)
	s.fails("InvalidRequestException", "GetSecretValue", getDB)
}

func TestWebIdentity(t *testing.T) {
	t.Parallel()
	s, idp := newStage(t), testidp.New(t)
	s.put("db", "x")
	s.JSON(engine.Write, "sys/policies/acl/app", fmt.Sprintf(`{"policy": %q}`, everything))
	s.JSON(engine.Write, "sys/auth/ci", `{"type": "jwt"}`)
	s.JSON(engine.Write, "auth/ci/config", fmt.Sprintf(`{"oidc_discovery_url": %q, "allow_loopback": true}`, idp.URL))
	s.JSON(engine.Write, "auth/ci/role/app", `{"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "token_policies": "app", "token_period": "1h"}`)
	sign := func(audiences ...string) string { return idp.Sign(map[string]any{"sub": "shop", "aud": audiences}) }
	valid := sign("conclave")
	login := func(want, role, jwt string) session {
		t.Helper()
		token := func(context.Context) (string, error) { return jwt, nil }
		keys, err := aws.Federated(s, endpoint, "arn:aws:iam::111122223333:role/"+role, token).Get(t.Context())
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("%s: got %v, want %q", role, err, want)
		}
		return session{s, keys, endpoint}
	}
	login("no default auth method", "app", valid)
	login("", "auth/ci/app", valid).has("db", "", "x")
	s.JSON(engine.Write, "sys/aws-api/config", `{"kv_mount": "secret", "auth_method": "ci"}`)
	login("AccessDenied", "app", sign("other"))
	login("meant for AWS itself", "app", sign("conclave", "sts.amazonaws.com"))

	before := s.Node.Index()
	app := login("", "service-role/app", valid)
	if app.has("db", "", "x"); s.Node.Index() != before {
		t.Error("a repeated login has stored something")
	}
	first := s.lastRecord().Identity
	for jwt, same := range map[string]bool{valid: true, sign("conclave", "second"): false} {
		if login("", "app", jwt).has("db", "", "x"); (s.lastRecord().Identity == first) != same || s.Node.Index() != before {
			t.Errorf("a login reuses the token: %t; it has stored %d entries", !same, s.Node.Index()-before)
		}
	}
	s.JSON(engine.Delete, "auth/ci/role/app", ``)
	login("responded with status 4", "app", valid)
	app.fails(unknown, "GetSecretValue", getDB)

	s.alter = func(r *http.Request) {
		r.Body = io.NopCloser(io.MultiReader(r.Body, strings.NewReader("&Policy=narrow")))
	}
	login(`"Policy" is not supported`, "app", valid)
}
