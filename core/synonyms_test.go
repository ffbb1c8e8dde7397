package core_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/aws"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/engine/transit"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func holderOf(s *coretest.Stage, policy string) *coretest.Stage {
	s.Policy("held", policy)
	return s.WithToken(s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"held"}}).(*conclavev1.LoginResponse).Token)
}

// isDenied sends a request such as `write pki/config/ca {}`.
func isDenied(s *coretest.Stage, request string) bool {
	verb, rest, _ := strings.Cut(request, " ")
	path, input, _ := strings.Cut(rest, " ")
	_, err := s.Try(engine.Verb(verb), path, input)
	return fault.Is(err, fault.Denied)
}

// A rule applied only to the path that it spelled.
func TestRestrictionsApplyToSynonyms(t *testing.T) {
	t.Parallel()
	engines := []engine.Engine{pki.Engine(), ssh.Engine(), transit.Engine(), aws.New(iamtest.Unstarted().Network)}
	s := coretest.New(t, coretest.Options{Engines: engines}).Unseal()
	for _, e := range engines {
		s.Write("sys/mounts/"+e.Type, `{"type": %q}`, e.Type)
	}
	root := s.Write("pki/root/generate/internal", `{"common_name": "Root", "issuer_name": "root", "key_name": "root", "key_type": "ec"}`)
	s.Write("pki/root/generate/internal", `{"common_name": "Other", "issuer_name": "other", "key_type": "ec"}`)
	ids := strings.NewReplacer("ISSUER", root["issuer_id"].(string), "KEY", root["key_id"].(string),
		"SSH", s.Write("ssh/issuers/import/main", `{"key_type": "ed25519", "set_default": true}`)["issuer_id"].(string),
		"ANN", s.Write("identity/entity", `{"name": "ann"}`)["id"].(string), "BOB", s.Write("identity/entity", `{"name": "bob"}`)["id"].(string),
		"ADMINS", s.Write("identity/group", `{"name": "admins"}`)["id"].(string))

	const all = `capabilities = ["create", "read", "update", "delete", "sudo"]`
	restrictions := []string{
		`capabilities = ["deny"]`, `capabilities = ["list"]`, all + ` min_wrapping_ttl = "1m"`,
		all + ` control_group = { factor "a" { identity { group_names = ["admins"] approvals = 1 } } }`,
	}
	for _, c := range []struct {
		path, unaffected string
		requests         []string
	}{
		{"pki/issuer/root/*", `write pki/root/sign-intermediate {"issuer_ref": "other"}`, []string{
			"write pki/issuer/ISSUER/issue/web {}", "write pki/issuer/default/sign/web {}", "write pki/issuer/ISSUER/revoke {}", "write pki/sign-verbatim {}",
			`write pki/root/sign-intermediate {"issuer_ref": "ISSUER"}`, `write pki/root/sign-self-issued {"issuer_ref": "root"}`,
		}},
		{"pki/issuer/ISSUER", "read pki/issuer/other {}", []string{"read pki/issuer/root {}", "delete pki/issuer/default {}", "write pki/issuer/root/rotation {}"}},
		{"pki/issuer/default/*", "write pki/issue/web {}", []string{"write pki/issuer/root/issue/web {}"}},
		{"pki/issue/admin", "write pki/issuer/root/issue/web {}", []string{"write pki/issuer/other/issue/admin {}"}},
		{"pki/root/*", "read pki/issuer/root {}", []string{"write pki/issuer/other/sign-intermediate {}", "write pki/issuers/generate/root/exported {}"}},
		{"pki/config/*", "write pki/issuers/import/cert {}", []string{"write pki/root/replace {}", "write pki/issuers/import/bundle {}"}},
		{"pki/key/root", "read pki/key/missing {}", []string{"read pki/key/KEY {}", "delete pki/key/default {}"}},
		{"ssh/issuer/main*", "read ssh/issuer/missing {}", []string{"write ssh/issuer/SSH/revoke {}", "delete ssh/issuer/default {}", "delete ssh/config/ca {}"}},
		{"aws/creds/admin", "read aws/sts/web {}", []string{"read aws/sts/admin {}", "write aws/sts/admin {}"}},
		{"aws/sts/admin", "read aws/creds/web {}", []string{"read aws/creds/admin {}"}},
		{"transit/+/k", "write transit/sign/other/sha2-256 {}", []string{"write transit/sign/k/sha2-256 {}", "write transit/verify/k/sha2-256 {}", "write transit/hmac/k/sha2-256 {}"}},
		{"transit/export/+/k", "read transit/export/hmac-key/other/1 {}", []string{"read transit/export/hmac-key/k/1 {}"}},
		{"identity/entity/name/ann", "read identity/entity/id/BOB {}", []string{
			"read identity/entity/id/ANN {}", `write identity/entity {"id": "ANN"}`, `write identity/lookup/entity {"name": "Ann"}`,
			`write identity/entity/batch-delete {"entity_ids": ["BOB", "ANN"]}`, `write identity/entity/merge {"from_entity_ids": ["ANN"], "to_entity_id": "BOB"}`,
		}},
		{"identity/group/id/ADMINS", `write identity/lookup/group {"name": "others"}`, []string{
			"delete identity/group/name/admins {}", `write identity/group {"name": "admins"}`, `write identity/lookup/group {"name": "admins"}`,
		}},
	} {
		for _, restriction := range restrictions {
			caller := holderOf(s, fmt.Sprintf("path \"*\" { %s }\npath %q { %s }", all, ids.Replace(c.path), restriction))
			for _, request := range c.requests {
				if !isDenied(caller, ids.Replace(request)) {
					t.Errorf("%s is allowed despite %s { %s }", request, c.path, restriction)
				}
			}
			if isDenied(caller, ids.Replace(c.unaffected)) {
				t.Errorf("%s is denied by %s { %s }", c.unaffected, c.path, restriction)
			}
		}
	}

	// A grant covers only its own spelling, and can be an exception to a deny for all of them.
	caller := holderOf(s, `path "pki/issuer/*" { capabilities = ["deny"] }
path "pki/issuer/root" { capabilities = ["read"] }
path "aws/sts/*" { capabilities = ["read"] }
path "aws/creds/admin" { capabilities = ["deny"] }`)
	for request, want := range map[string]bool{
		"read pki/issuer/root {}": false, "read pki/issuer/ISSUER {}": true, "read aws/sts/web {}": false, "read aws/creds/web {}": true, "read aws/sts/admin {}": true,
	} {
		if isDenied(caller, ids.Replace(request)) != want {
			t.Errorf("%s: denied is not %t", request, want)
		}
	}
}

// Rules about parameters saw batch_input as one value.
func TestParameterRulesApplyToEachItem(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{transit.Engine()}}).Unseal()
	s.Write("sys/mounts/transit", `{"type": "transit"}`)
	s.Write("transit/keys/k", "{}")
	const own, other = `{"context": "YQ==", "reference": "a"}`, `{"context": "Yg=="}`
	for rule, inputs := range map[string]map[string]bool{
		`allowed_parameters = { context = ["YQ=="], batch_input = [] }`: {
			`"batch_input": [` + own + `,` + own + `]`: false, `"batch_input": [` + own + `,` + other + `]`: true, `"batch_input": [{"key_version": 1}]`: true,
		},
		`denied_parameters = { context = ["Yg=="] }`: {`"batch_input": [` + own + `]`: false, `"batch_input": [` + own + `,` + other + `]`: true},
		`denied_parameters = { batch_input = [] }`:   {`"batch_input": [` + own + `]`: true},
		`required_parameters = ["associated_data"]`: {
			`"batch_input": [{"associated_data": "YQ=="}]`: false, `"batch_input": [{"associated_data": "YQ=="}, {}]`: true,
		},
	} {
		caller := holderOf(s, `path "transit/*" { capabilities = ["update"] `+rule+` }`)
		for _, operation := range []string{"encrypt", "decrypt", "rewrap", "sign", "verify", "hmac"} {
			for input, want := range inputs {
				if isDenied(caller, "write transit/"+operation+"/k {"+input+"}") != want {
					t.Errorf("%s with %s under %s: denied is not %t", operation, input, rule, want)
				}
			}
		}
	}
	// Items get the request's key version, but not its context.
	caller := holderOf(s, `path "transit/*" { capabilities = ["update"] required_parameters = ["context", "key_version"] }`)
	if isDenied(caller, `write transit/rewrap/k {"key_version": 1, "batch_input": [`+own+`]}`) {
		t.Error("the request's key version does not apply to its items")
	}
	if !isDenied(caller, `write transit/rewrap/k {"key_version": 1, "context": "YQ==", "batch_input": [{}]}`) {
		t.Error("a context that the batch ignores meets the requirement")
	}
}
