package core_test

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Clocks that were ahead for a moment left the cluster with a time that nobody could set right.
// What was written before the order has its end by the wrong time.
func TestNothingLivesLongerWhenTheTimeIsSetBack(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	if _, err := s.Do(s.Request(engine.Write, "sys/time", new(conclavev1.Nothing))); !fault.Is(err, fault.Precondition) {
		t.Errorf("a time that is right is set back: %v", err)
	}
	const ahead, ttl = 2 * time.Hour, 30 * time.Minute
	pass := func(d time.Duration) { s.Node.Clock = s.Node.Clock.Add(d) }
	old := s.Token(&conclavev1.CreateTokenRequest{TtlSeconds: 3600})
	s.Node.AheadBy = ahead
	pass(ahead)
	s.ExpectTokens(false, old.Token)
	lives := map[string]*conclavev1.CreateTokenRequest{
		"service": {}, "batch": {Type: "batch"}, "limited": {NumUses: 100}, "periodic": {PeriodSeconds: uint64(ttl.Seconds())},
		"bounded": {ExplicitMaxTtlSeconds: uint64(ttl.Seconds())},
	}
	tokens := map[string]string{}
	for name, in := range lives {
		in.TtlSeconds, in.Policies = uint64(ttl.Seconds()), []string{"default"}
		tokens[name] = s.Token(in).Token
	}
	s.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	s.Op(engine.Write, "auth/approle/role/app", `{"role_id": "app", "secret_id_ttl": "30m"}`)
	secret := s.Must(engine.Write, "auth/approle/role/app/secret-id", new(conclavev1.AppRoleSecretIDRequest)).(*conclavev1.AppRoleSecretIDResponse)
	login := func() error {
		r := s.Request(engine.Write, "auth/approle/login", &conclavev1.AppRoleLoginRequest{RoleId: "app", SecretId: secret.SecretId})
		r.Certificate = nil
		_, err := s.Do(r)
		return err
	}
	pass(time.Minute)
	s.Op(engine.Write, "sys/time", "{}")
	if err := login(); err != nil {
		t.Error(fault.Detail(err))
	}
	if _, err := s.Do(s.Request(engine.Write, "sys/time", new(conclavev1.Nothing))); !fault.Is(err, fault.Precondition) {
		t.Errorf("the time is set back again: %v", err)
	}
	s.ExpectTokens(false, old.Token)
	for name, token := range tokens {
		for range 2 { // a use writes the record of a limited token anew
			got, err := s.By(token).Lookup()
			if err != nil {
				t.Fatalf("%s: %s", name, fault.Detail(err))
			}
			if left := time.Duration(got.TtlSeconds) * time.Second; left != ttl-time.Minute {
				t.Errorf("%s lives for another %v", name, left)
			}
			if made := s.Node.Now().Sub(got.Created.AsTime()).Round(time.Minute); made != time.Minute {
				t.Errorf("%s was made %v ago", name, made)
			}
		}
	}
	if _, err := s.As(tokens["bounded"], engine.Write, "auth/token/renew-self", "{}"); err != nil {
		t.Error(fault.Detail(err))
	}
	pass(ttl)
	if login() == nil {
		t.Error("a secret id lives longer than it may")
	}
	for name, token := range tokens {
		if _, err := s.By(token).Lookup(); err == nil {
			t.Errorf("%s lives longer than it may", name)
		}
	}
}
