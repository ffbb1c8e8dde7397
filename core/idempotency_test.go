package core_test

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A repetition that wants its answer wrapped is another call: it got the answer in clear.
func TestRepeatedWriteTakesEffectOnce(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for range 3 {
		r := s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))
		r.IdempotencyKey = "key"
		out, err := s.Do(r)
		if err != nil || out.(*conclavev1.PutResponse).Version.Version != 1 {
			t.Fatalf("got %v, %v", out, err)
		}
	}
	other := s.Request(engine.Write, "secret/data/other", scenario.Put("other", "v"))
	wrapped := s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	wrapped.WrapTTL = time.Minute // or the answer would be in clear
	for _, r := range []*core.Request{other, wrapped} {
		r.IdempotencyKey = "key"
		if _, err := s.Do(r); !fault.Is(err, fault.Invalid) {
			t.Errorf("a key answers for another request: %v", err)
		}
	}
}

// A client repeats a call whose connection was lost, and may have a new certificate by then. So
// answers are kept for whom it names.
func TestRepeatedWriteWithARenewedCertificate(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for range 2 {
		out := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t),
			Grants: []*conclavev1.Grant{{Path: "secret/data/*", Capabilities: []string{"write"}}},
		}).(*conclavev1.IssueCertificateResponse)
		client := *s
		client.Operator = scenario.Certificate(t, out.Certificate)
		r := client.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))
		r.IdempotencyKey = "key"
		answer, err := client.Do(r)
		if err != nil || answer.(*conclavev1.PutResponse).Version.Version != 1 {
			t.Fatalf("got %v, %v", answer, err)
		}
	}
}

// An idempotency key is no right: who could not make the call now does not get its answer.
func TestRepeatedWriteIsAuthorisedAnew(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, can := range []string{"create", "update", "delete"} {
		verb, in := engine.Write, proto.Message(scenario.Put("app/"+can, "v"))
		if can == "delete" {
			verb, in = engine.Delete, &conclavev1.VersionsRequest{Path: "app/" + can}
		}
		if can != "create" {
			s.Must(engine.Write, "secret/data/app/"+can, scenario.Put("app/"+can, "v"))
		}
		s.Policy("writer", `path "secret/data/app/*" { capabilities = ["`+can+`"] }`)
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"writer"}}).Token)
		again := func() error {
			r := by.Request(verb, "secret/data/app/"+can, in)
			r.IdempotencyKey = "key"
			_, err := by.Do(r)
			return err
		}
		if err := errors.Join(again(), again()); err != nil {
			t.Errorf("who may %s: %v", can, err)
		}
		s.Policy("writer", `path "secret/data/app/*" { capabilities = ["read"] }`)
		if err := again(); !fault.Is(err, fault.Denied) {
			t.Errorf("who may not %s any more: %v", can, err)
		}
	}
}

// Neither who repeats a write nor who is known and shut out makes as many requests as they like:
// each leaves two audit records. Quotas were charged after all that.
func TestRepeatedAndRefusedRequestsAreCharged(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Op(engine.Write, "sys/quotas/rate-limit/few", `{"path": "secret", "rate": 5, "interval": 3600}`)
	s.Policy("writer", `path "secret/*" { capabilities = ["create", "update"] }`)
	writer := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"writer"}}).Token)
	if n := scenario.CountAdmitted(t, 10, func() error {
		r := writer.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))
		r.IdempotencyKey = "key"
		_, err := writer.Do(r)
		return err
	}); n != 5 {
		t.Errorf("%d of 10 repeated writes have passed, not 5", n)
	}
	disabled, id := s.Login("staff", `{"name": "alice"}`)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": true}`)
	bound := s.Token(&conclavev1.CreateTokenRequest{BoundCidrs: []string{"10.0.0.0/8"}}).Token
	for what, token := range map[string]string{"disabled": disabled, "elsewhere": bound} {
		for i := range 10 {
			if _, err := s.As(token, engine.Read, "secret/data/app", ""); fault.Is(err, fault.Denied) != (i < 5) || fault.Is(err, fault.Exhausted) != (i >= 5) {
				t.Errorf("%s, request %d: %v", what, i+1, err)
			}
		}
	}
}
