package engine_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func routeFor[In proto.Message](verb engine.Verb) *engine.Route {
	r := engine.Handle(verb, "x", "", func(context.Context, *engine.Call, In) (*conclavev1.Nothing, error) { return nil, nil })
	return &r
}

// What a route does not know is left out, and told of if it said something.
func TestKnown(t *testing.T) {
	t.Parallel()
	role, read := routeFor[*conclavev1.AppRole](engine.Write), routeFor[*conclavev1.AppRole](engine.Read)
	enable, login := routeFor[*conclavev1.EnableAuthMethodRequest](engine.Write), routeFor[*conclavev1.AppRole](engine.Write)
	login.Anonymous = true
	for _, tt := range []struct {
		route        *engine.Route
		given, known string
		ignored      string
	}{
		{role, `{"token_ttl": 5}`, `{"token_ttl": 5}`, ""},
		{role, `{"color":"","shape":null,"a":false,"b":0,"c":[],"d":{},"e":"0","f":"false","g":"0s","h":0.0,"token_ttl":5}`, `{"token_ttl":5}`, ""},
		{role, `{"local_secret_ids":true,"token_ttl":5}`, `{"token_ttl":5}`, "the field local_secret_ids"},
		{role, `{"policies":"a","token_policies":"b"}`, `{"token_policies":"b"}`, ""},
		{role, `{"policies":"a","token_policies":null}`, `{"policies":"a"}`, ""},
		{role, `{"bound_cidr_list":"10.0.0.0/8"}`, `{"bound_cidr_list":"10.0.0.0/8"}`, ""},
		{read, `{"size":"big","hunter2":"x","color":"red"}`, `{}`, "a field, the field color, the field size"},
		{login, `{"color":"red"}`, `{}`, "the field color"},
		{enable, `{"config":{"color":"","max_lease_ttl":"1h"}}`, `{"config":{"max_lease_ttl":"1h"}}`, ""},
		{enable, `{"config":{"max_lease_ttl":1}}`, `{"config":{"max_lease_ttl":1}}`, ""},
		{role, `[1]`, `[1]`, ""},
		{role, ``, ``, ""},
	} {
		known, ignored, err := tt.route.Known([]byte(tt.given))
		if err != nil || string(known) != tt.known || strings.Join(ignored, ", ") != tt.ignored {
			t.Errorf("of %s the route takes %s and ignores %q: %v", tt.given, known, ignored, err)
		}
	}
}

// A write that drops a field grants more than its caller thinks: any field could have been a limit.
// Clients such as node-vault send what stands in the path as fields, too.
func TestNamesInThePathAreNoLimits(t *testing.T) {
	t.Parallel()
	for _, route := range []*engine.Route{routeFor[*conclavev1.EnableMountRequest](engine.Write), routeFor[*conclavev1.AppRole](engine.Write)} {
		if _, ignored, err := route.Known([]byte(`{"mount_point": "node", "role_name": "ci"}`)); err != nil || len(ignored) != 2 {
			t.Errorf("%v, %v", ignored, err)
		}
	}
	given := map[string]json.RawMessage{"mount_point": json.RawMessage(`"node"`)}
	if err := engine.CheckKnown(new(conclavev1.EnableMountRequest), given); err != nil {
		t.Error(err)
	}
}

func TestUnknownLimitsAreRefused(t *testing.T) {
	t.Parallel()
	role, cert := routeFor[*conclavev1.AppRole](engine.Write), routeFor[*conclavev1.CertRole](engine.Write)
	quota, enable := routeFor[*conclavev1.RateLimitQuota](engine.Write), routeFor[*conclavev1.EnableAuthMethodRequest](engine.Patch)
	for _, tt := range []struct {
		route       *engine.Route
		given, want string
	}{
		{role, `{"bound_cidr": "10.0.0.0/8"}`, `unknown field "bound_cidr"; valid fields: role_id, `},
		{role, `{"token_polices": "a"}`, `unknown field "token_polices" (did you mean "token_policies"?); valid fields: role_id, `},
		{role, `{"token_tll": "1h"}`, `(did you mean "token_ttl"?)`},
		{routeFor[*conclavev1.MountConfig](engine.Write), `{"require": "owner"}`, `unknown field "require"; valid fields: `},
		{role, `{"given": ["token_ttl"]}`, `unknown field "given"`},
		{cert, `{"allowed_organizations": "a"}`, `"allowed_organizations"; valid fields: `},
		{quota, `{"rate": 5, "role": "app"}`, `unknown field "role"; valid fields: name, path, rate,`},
		{enable, `{"config": {"max_ttl": "1h"}}`, `unknown field "max_ttl"`},
		{role, `{"hunter2": "x"}`, "unknown field; valid fields: "},
		{routeFor[*conclavev1.Nothing](engine.Write), `{"a": 1}`, "accepts no fields"},
	} {
		_, _, err := tt.route.Known([]byte(tt.given))
		if !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", tt.given, err, tt.want)
		}
	}
}
