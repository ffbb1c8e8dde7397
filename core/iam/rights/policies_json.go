package rights

import (
	"context"
	"encoding/json"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

// Vault's form of policies: the text may be in base64, and its first name was "rules".
var (
	writePolicyShape = engine.Shape{Input: schema.Omitting("name"), Response: schema.Omitting("warnings"), Decode: func(text []byte) (proto.Message, error) {
		rules, err := policy.DecodeText(text)
		return &conclavev1.WritePolicyRequest{Policy: rules}, err
	}, Example: `{"policy": "path \"secret/data/app\" { capabilities = [\"read\"] }"}`, Fields: engine.Without("name"), Encode: func(proto.Message) ([]byte, error) { return []byte("{}"), nil }}
	listPoliciesShape = engine.Shape{Response: policiesSchema, Encode: func(m proto.Message) ([]byte, error) {
		return json.Marshal(map[string][]string{"keys": m.(*conclavev1.ListPoliciesResponse).Names})
	}}
)

// These are the first endpoints of policies, and what their fields were called then.
var (
	before = []engine.Spelling{{Pattern: "policy/*", Beside: true, Response: legacyPolicySchema, Form: func(fields map[string]json.RawMessage) {
		if fields["policy"] != nil {
			fields["rules"] = fields["policy"]
		}
		delete(fields, "policy")
	}}, {Pattern: "policy"}}
	listed = func(fields map[string]json.RawMessage) {
		if fields["keys"] != nil {
			fields["policies"] = fields["keys"]
		}
	}
	listedBefore = []engine.Spelling{{Verb: engine.Read, Pattern: "policy", Beside: true, Form: listed, Response: legacyPoliciesSchema}, {Pattern: "policy", Beside: true, Form: listed, Response: legacyPoliciesSchema}}
)

// listPolicyTexts leaves out the policy root, which has no text.
func (s *Store) listPolicyTexts(ctx context.Context, call *engine.Call, in *conclavev1.ListPoliciesRequest) (*conclavev1.Json, error) {
	type about struct {
		Name   string `json:"name"`
		Policy string `json:"policy"`
	}
	all, err := s.listPolicies(ctx, call, in)
	if err != nil {
		return nil, err
	}
	info, one := map[string]about{}, *call
	acl, called := access.CallerOf(ctx).ACL, access.CalledBy(ctx)
	list := policy.Question{Path: called.From + called.Path, Capability: policy.List, Now: call.Now}
	for _, name := range all.Names {
		read := policy.Question{Path: called.From + "sys/policies/acl/" + name, Capability: policy.Read, Now: call.Now}
		if name == access.Root || acl.Overrides(&read, &list) && !acl.Excepts(&list, &read) {
			continue
		}
		one.Path = name
		p, err := s.readPolicy(ctx, &one, nil)
		if err != nil {
			return nil, err
		}
		info[name] = about{name, p.Policy}
	}
	return engine.JSON(struct {
		Keys []string         `json:"keys"`
		Info map[string]about `json:"key_info"`
		Next *string          `json:"next_after,omitempty"`
	}{all.Names, info, all.NextAfter})
}
