package engine_test

import (
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// Vault's clients write settings inside of settings, with numbers and times as text.
func TestDecodeInside(t *testing.T) {
	t.Parallel()
	route := engine.Handle(engine.Write, "x", "x", func(context.Context, *engine.Call, *conclavev1.EnableAuthMethodRequest) (*conclavev1.AuthMethodEmpty, error) {
		return nil, nil
	})
	got, err := route.Decode([]byte(`{"type":"userpass","config":{"default_lease_ttl":"1h","user_lockout_config":{"lockout_threshold":"3","lockout_duration":"5m"}}}`))
	if err != nil {
		t.Fatal(err)
	}
	want := &conclavev1.EnableAuthMethodRequest{Type: "userpass", Config: &conclavev1.AuthMethodConfig{
		DefaultLeaseTtl: 3600, Given: []string{"default_lease_ttl", "user_lockout_config"},
		UserLockoutConfig: &conclavev1.UserLockoutConfig{LockoutThreshold: 3, LockoutDuration: 300},
	}}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
	for _, text := range []string{`{"config":{"color":1}}`, `{"config":[1]}`, `{"config":{"user_lockout_config":{"lockout_duration":"soon"}}}`} {
		if _, err := route.Decode([]byte(text)); err == nil {
			t.Errorf("%s is taken", text)
		}
	}
}

func TestEncodeLeavesOutWhatIsForInputs(t *testing.T) {
	t.Parallel()
	text, err := engine.Encode(&conclavev1.KvConfig{MaxVersions: 5, Given: []string{"max_versions"}})
	want := `{"max_versions":5}`
	if err != nil || string(text) != want {
		t.Errorf("got %s, %v", text, err)
	}
}

func TestOlderNamesOfFields(t *testing.T) {
	t.Parallel()
	route := engine.Handle(engine.Write, "x", "", func(context.Context, *engine.Call, *conclavev1.AppRole) (*conclavev1.AppRoleEmpty, error) {
		return nil, nil
	})
	got, err := route.Decode([]byte(`{"policies":"a,b","period":"1h","bound_cidr_list":"10.0.0.0/8"}`))
	want := &conclavev1.AppRole{
		TokenPolicies: []string{"a", "b"}, TokenPeriod: 3600, SecretIdBoundCidrs: []string{"10.0.0.0/8"},
		Given: []string{"secret_id_bound_cidrs", "token_period", "token_policies"},
	}
	if diff := cmp.Diff(want, got, protocmp.Transform()); err != nil || diff != "" {
		t.Error(err, diff)
	}
	if _, err := route.Decode([]byte(`{"policies":"a","token_policies":"b"}`)); err == nil {
		t.Error("a field is taken twice")
	}
}

func TestEncodeWritesWhatIsGivenAlone(t *testing.T) {
	t.Parallel()
	text, err := engine.Encode(&conclavev1.AppRole{TokenTtl: 5, RoleId: "x", Given: []string{"token_ttl"}})
	if err != nil || string(text) != `{"token_ttl":5}` {
		t.Errorf("got %s, %v", text, err)
	}
}

// Statements have commas of their own.
func TestTextOfListsThatAreTakenAsTheyAre(t *testing.T) {
	t.Parallel()
	route := engine.Handle(engine.Write, "x", "", func(context.Context, *engine.Call, *conclavev1.DatabaseRole) (*conclavev1.DatabaseEmpty, error) {
		return nil, nil
	})
	for text, want := range map[string][]string{
		`"a, b"`: {"a, b"}, `["a, b", "c"]`: {"a, b", "c"}, `"[\"a, b\"]"`: {"a, b"}, `""`: nil,
	} {
		got, err := route.Decode([]byte(`{"creation_statements":` + text + `}`))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got.(*conclavev1.DatabaseRole).CreationStatements); diff != "" {
			t.Errorf("%s: %s", text, diff)
		}
	}
}

func TestLooseForms(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text string
		want proto.Message
	}{
		{`{"token_ttl":"1d12h","token_max_ttl":"1.5d","token_period":"","token_num_uses":" 5"}`, &conclavev1.AppRole{TokenTtl: 129600, TokenMaxTtl: 129600, TokenNumUses: 5}},
		{`{"policies":[" a",2024],"renewable":"","no_default_policy":1}`, &conclavev1.CreateTokenRequest{Policies: []string{"a", "2024"}, NoDefaultPolicy: true}},
		{`{"meta":["a=1,2","b=x=y",{"c":3.0}]}`, &conclavev1.CreateTokenRequest{Meta: map[string]string{"a": "1,2", "b": "x=y", "c": "3.0"}}},
		{`{"meta":"a=1,2"}`, &conclavev1.CreateTokenRequest{Meta: map[string]string{"a": "1,2"}}},
		{`{"meta":"a=1, b=2"}`, &conclavev1.CreateTokenRequest{Meta: map[string]string{"a": "1", "b": "2"}}},
		{`{"clock_skew_leeway":"-1s","max_age":"1h"}`, &conclavev1.JWTRole{ClockSkewLeeway: -1, MaxAge: 3600}},
		{`{"alerts":"7d,1d"}`, &conclavev1.RotationPolicy{AlertsSeconds: []uint64{604800, 86400}}},
	} {
		got := c.want.ProtoReflect().New().Interface()
		err := fill(got, c.text)
		if given := got.ProtoReflect().Descriptor().Fields().ByName(engine.Given); given != nil {
			got.ProtoReflect().Clear(given)
		}
		if diff := cmp.Diff(c.want, got, protocmp.Transform()); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", c.text, err, diff)
		}
	}
}

// Null for a duration took a limit away.
func TestNullLeavesADurationAlone(t *testing.T) {
	t.Parallel()
	stored, in := &conclavev1.AppRole{TokenTtl: 60, TokenMaxTtl: 90}, new(conclavev1.AppRole)
	err := fill(in, `{"token_ttl":"","token_max_ttl":null}`)
	if engine.Update(stored, in); err != nil || stored.TokenTtl != 0 || stored.TokenMaxTtl != 90 {
		t.Errorf("got %v, %v", stored, err)
	}
}

func fill(m proto.Message, text string) error {
	given, err := engine.Object([]byte(text))
	if err != nil {
		return err
	}
	return engine.Fill(m, given)
}

// A duration was taken for any number, and of two values the last one.
func TestAmbiguousInputIsRefusedByItsName(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{"num_uses":"1h"}`:          "num_uses must be a number",
		`{"ttl":"1h","ttl":"2h"}`:    "ttl is given twice",
		`{"ttl":["1h","2h"]}`:        "ttl_seconds must be a duration",
		`{"ttl":"1d-1h"}`:            "ttl_seconds must be a duration",
		`{"ttl":"-1h"}`:              "ttl_seconds must be a duration",
		`{"renewable":2}`:            "renewable must be true or false",
		`{"meta":"a=1,2,b=3"}`:       "meta is ambiguous",
		`{"meta":"a=1,a=2"}`:         "meta has a key twice",
		`{"meta":{"a":"1","a":"2"}}`: "meta has a key twice",
		`{"meta":{"a":["1"]}}`:       "meta must be an object with string values",
		"{\"policies\":\"\xff\"}":    "UTF-8",
	} {
		if err := fill(new(conclavev1.CreateTokenRequest), text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
