package trail

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
)

// Tokens, mounts and secrets change, so a reader of the log cannot look up later what this file
// adds to a record.

// Operation is what core has found out about an operation. See audit.Record for the fields.
type Operation struct {
	Mount, MountType, Operation string
	Sudo                        bool
}

// Describe adds the operation to a record.
func (o *Operation) Describe(r *audit.Record) {
	r.Mount, r.MountType, r.Operation, r.Sudo = o.Mount, o.MountType, o.Operation, o.Sudo
	if r.Mount != "" && !strings.HasSuffix(r.Mount, "/") {
		r.Mount += "/"
	}
}

// Caller adds the caller to a record. From is the way from the caller's namespace to the record's.
func Caller(r *audit.Record, c *access.Caller, from string) {
	r.Identity, r.Policies, r.IdentityPolicies, r.Metadata = c.Identity, c.Policies, c.IdentityPolicies(), c.Token.GetMetadata()
	if c.Entity != nil {
		r.Entity = c.Entity.ID
	}
	if from != "" {
		r.CallerNamespace = cmp.Or(strings.TrimSuffix(strings.TrimSuffix(r.Namespace+"/", from), "/"), "/")
	}
}

// Issued adds the token of a response to its record, which links a login to the token's requests.
func Issued(r *audit.Record, response proto.Message) {
	token, ok := response.(*conclavev1.LoginResponse)
	if !ok || token == nil {
		return
	}
	for _, f := range [...]audit.Field{
		{Name: "issued_accessor", Value: token.Accessor},
		{Name: "issued_token_type", Value: token.Type},
		{Name: "issued_policies", Value: strings.Join(token.Policies, ",")},
		{Name: "issued_entity_id", Value: token.EntityId},
	} {
		if f.Value != "" {
			r.Fields = append(r.Fields, f)
		}
	}
	if r.Policies == nil && r.Metadata == nil { // a login has no caller with a token
		r.Metadata = token.Metadata
	}
}
