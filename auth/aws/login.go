package aws

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (m *method) login(ctx context.Context, call *engine.Call, in *conclavev1.AWSAuthLoginRequest) (_ *conclavev1.Nothing, err error) {
	call.Login, err = m.authenticate(ctx, call, in)
	return new(conclavev1.Nothing), err
}

// recognize takes the input of a login, in Base64, as an inline credential.
func (m *method) recognize(ctx context.Context, call *engine.Call, role, proof string) (*engine.Login, error) {
	in := new(conclavev1.AWSAuthLoginRequest)
	if proof == "" || len(proof) > 2*maxLogin || protojson.Unmarshal([]byte(unbase64(proof)), in) != nil {
		return nil, rejected("the credential is not a signed STS request; set CONCLAVE_AWS_SERVER_ID, or use the package awsauth of the Go SDK")
	}
	in.Role = role
	return m.authenticate(ctx, call, in)
}

var errNoConfig = fault.New(fault.Precondition, "the auth method is not configured; an operator must write its config/client")

// errNotBound is also the error for an unknown role: every customer of AWS gets this far.
var errNotBound = rejected("there is no such role, or its bound_iam_principal_arn does not allow this IAM principal; " +
	"if the principal was created again, write the role again")

func (m *method) authenticate(ctx context.Context, call *engine.Call, in *conclavev1.AWSAuthLoginRequest) (*engine.Login, error) {
	c, ok, err := engine.Load(call.Tx, clientPath, new(config))
	if err != nil || !ok {
		return nil, cmp.Or[error](err, errNoConfig)
	}
	request, err := parseRequest(c, in, call.Now)
	if err != nil {
		return nil, err
	}
	caller, err := engine.Ask(ctx, call, "caller at "+request.endpoint, func(ctx context.Context) (aws.Principal, error) {
		return request.send(ctx, m.network(c.AllowLoopback))
	})
	if err != nil {
		return nil, err
	}
	call.Audit("client_arn", caller.String())
	if caller.Type != "user" && caller.Type != "assumed-role" {
		return nil, rejected("only IAM users and assumed roles can log in")
	}
	if revoked, err := awsaccount.IsRevoked(call, caller.ARN, request.accessKeyID); revoked || err != nil {
		return nil, cmp.Or(err, rejected("this AWS session was revoked; request new AWS credentials"))
	}
	name := strings.ToLower(cmp.Or(in.Role, caller.Name()))
	r, _, err := roles.Find(call.Tx, name)
	if err != nil {
		return nil, err
	}
	if admitted, err := m.admits(ctx, call, r, caller); !admitted {
		return nil, cmp.Or(err, errNotBound)
	}
	identity, err := readIdentity(ctx, call, nil)
	if err != nil {
		return nil, err
	}
	l := grant(identity, r, name, caller)
	l.Until = request.expires
	return l, nil
}

func grant(identity *conclavev1.AWSAuthIdentity, r *role, name string, caller aws.Principal) *engine.Login {
	l, canonical := auth.Grant(r), caller.Canonical().String()
	l.Role, l.Name, l.CaseSensitive = rolePrefix+name, auth.Display(caller.Name()), true
	l.Alias = map[string]string{
		"role_id": r.RoleId, "unique_id": uniqueID(caller), "canonical_arn": canonical, "full_arn": caller.String(),
	}[identity.IamAlias]
	l.Metadata = map[string]string{
		"account_id": caller.Account, "auth_type": "iam", "canonical_arn": canonical, "client_arn": caller.String(), "client_user_id": uniqueID(caller),
	}
	maps.DeleteFunc(l.Metadata, func(key, _ string) bool { return !slices.Contains(identity.IamMetadata, key) })
	l.Metadata["role"], l.Metadata["role_id"] = name, r.RoleId
	return l
}
