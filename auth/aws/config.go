package aws

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"golang.org/x/net/http/httpguts"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

func configRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Write, clientPath, "configure the server ID and the access to AWS", writeClient),
		engine.Handle(engine.Read, clientPath, "read the configuration", readClient).Shaped(awsaccount.WithoutSecret),
		engine.Handle(engine.Delete, clientPath, "delete the configuration, which stops all logins", deleteClient),
		engine.Handle(engine.Write, identityPath, "configure aliases and metadata", writeIdentity),
		engine.Handle(engine.Read, identityPath, "read the configuration of aliases and metadata", readIdentity).Shaped(identityShape),
	}
}

// serverID has no spaces or commas, which signatures do not tell from other spellings.
var serverID = lazyregexp.New(`^[!-+\--~]{1,255}$`)

// unsafeHeaders could change the action, or the format of the response.
var unsafeHeaders = []string{"Accept", "Content-Encoding", "Transfer-Encoding", "X-Amz-Target"}

func writeClient(_ context.Context, call *engine.Call, in *config) (*conclavev1.Nothing, error) {
	before, _, err := engine.Load(call.Tx, clientPath, new(config))
	if err != nil {
		return nil, err
	}
	c := proto.CloneOf(before)
	engine.Update(c, in)
	unsafe := func(name string) bool {
		return !httpguts.ValidHeaderFieldName(name) || slices.Contains(unsafeHeaders, http.CanonicalHeaderKey(name))
	}
	switch {
	case !serverID.MatchString(c.IamServerIdHeaderValue):
		return nil, invalid("iam_server_id_header_value must be a name of this cluster without spaces or commas, such as conclave.example.com; " +
			"without it, any other service that receives a signed request could log in with it")
	case c.UseStsRegionFromClient && c.StsEndpoint != "":
		return nil, invalid("specify either sts_endpoint or use_sts_region_from_client")
	case slices.ContainsFunc(c.AllowedStsHeaderValues, unsafe):
		return nil, invalid("allowed_sts_header_values must be header names other than Accept, Content-Encoding, Transfer-Encoding and X-Amz-Target")
	}
	if err := cmp.Or(awsaccount.Check(call, c), awsaccount.CheckKeptKey(before, c, in)); err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), engine.Store(call.Tx, clientPath, c)
}

func readClient(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*config, error) {
	c, ok, err := engine.Load(call.Tx, clientPath, new(config))
	if err != nil || !ok {
		return nil, cmp.Or[error](err, fault.New(fault.NotFound, "the auth method is not configured"))
	}
	c.SecretKey, c.MaxRetries = "", cmp.Or(c.MaxRetries, proto.Int32(-1))
	if c.IdentityTokenIssuer, c.IdentityTokenSubject, err = awsaccount.Federated(call, c); err != nil {
		call.Warn("%s", fault.From(err).Msg)
	}
	return c, nil
}

func deleteClient(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	call.Tx.Delete(clientPath)
	return new(conclavev1.Nothing), nil
}

var (
	defaultMetadata = []string{"account_id", "auth_type"}
	// The inferred fields describe EC2 instances, and are never set.
	allMetadata = []string{
		"account_id", "auth_type", "canonical_arn", "client_arn", "client_user_id",
		"inferred_aws_region", "inferred_entity_id", "inferred_entity_type", "inferred_hostname",
	}
)

// identityShape has the default of ec2_alias, without which each Terraform plan shows a change.
var identityShape = engine.Changed(
	func(fields map[string]any) { fields["ec2_alias"] = "role_id" },
	func(t schema.Type) schema.Type { return t.With(schema.String("ec2_alias", schema.Compatibility)) },
)

func readIdentity(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AWSAuthIdentity, error) {
	c, ok, err := engine.Load(call.Tx, identityPath, new(conclavev1.AWSAuthIdentity))
	if !ok {
		c.IamAlias, c.IamMetadata = "role_id", defaultMetadata
	}
	return c, err
}

func writeIdentity(ctx context.Context, call *engine.Call, in *conclavev1.AWSAuthIdentity) (*conclavev1.Nothing, error) {
	c, err := readIdentity(ctx, call, nil)
	if err != nil {
		return nil, err
	}
	if engine.Update(c, in); slices.Equal(c.IamMetadata, []string{"default"}) {
		c.IamMetadata = defaultMetadata
	}
	switch {
	case !slices.Contains([]string{"role_id", "unique_id", "canonical_arn", "full_arn"}, c.IamAlias):
		return nil, invalid("iam_alias must be role_id, unique_id, canonical_arn or full_arn")
	case slices.ContainsFunc(c.IamMetadata, func(name string) bool { return !slices.Contains(allMetadata, name) }):
		return nil, invalid(`iam_metadata must be "default", or a list of account_id, auth_type, canonical_arn, client_arn and client_user_id`)
	}
	return new(conclavev1.Nothing), engine.Store(call.Tx, identityPath, c)
}

var accounts = engine.Collection[*conclavev1.AWSAuthAccount]{
	Pattern: accountPrefix + "{account_id}", Kind: "cross-account role",
	Validate: func(_ context.Context, call *engine.Call, a, _ *conclavev1.AWSAuthAccount) error {
		if arn, _ := aws.ParseARN(a.StsRole); !aws.IsARN(a.StsRole, "role") || arn.Account != call.Path {
			return invalid("sts_role must have the form arn:aws:iam::ACCOUNT:role/NAME, with the account ID of the path")
		}
		return nil
	},
}
