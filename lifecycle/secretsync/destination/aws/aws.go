// Package aws syncs to AWS Secrets Manager.
package aws

import (
	"cmp"
	"context"
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

// stage is the label under which a version is written before it becomes current.
const stage = "CONCLAVE"

// Kind describes the store.
var Kind = &destination.Kind{
	Required:   []string{"region"},
	Optional:   []string{"url", "login_url", "client_id", "role_arn", "identity_token", "token_file"},
	Audience:   "sts.amazonaws.com",
	Locate:     locate,
	PerAccount: true,
	Name:       func(path string) string { return path },
	Check:      check,
	Open:       open,
}

func locate(d *conclavev1.SyncDestination) (string, error) {
	if hasKey := d.Secret != ""; hasKey != (d.ClientId != "") || hasKey == (d.RoleArn != "") {
		return "", fault.New(fault.Invalid, "AWS needs an access key in client_id and secret, or role_arn with identity_token or token_file")
	}
	if !aws.IsRegion(d.Region) {
		return "", fault.New(fault.Invalid, "region must be an AWS region, such as eu-central-1")
	}
	return d.Region, nil
}

func check(name string, value content.Value) error {
	if size := len(value.Data); size == 0 || size > sm.MaxValue {
		return fmt.Errorf("the value has %d bytes; AWS Secrets Manager accepts 1 to %d", size, sm.MaxValue)
	}
	return sm.CheckName(name)
}

type store struct {
	*destination.Connection
	api *sm.Client
}

func open(c *destination.Connection) (destination.Store, error) {
	keys := aws.Static(aws.Credentials{AccessKeyID: c.ClientId, SecretAccessKey: c.Secret})
	if c.Federated != nil {
		sts := cmp.Or(c.LoginUrl, aws.Endpoint("sts", c.Region))
		transport, err := c.Transport(sts)
		if err != nil {
			return nil, err
		}
		keys = aws.Cached(aws.Federated(transport, sts, c.RoleArn, c.Federated))
	}
	endpoint := cmp.Or(c.Url, aws.Endpoint("secretsmanager", c.Region))
	transport, err := c.Transport(endpoint)
	return &store{c, sm.New(transport, keys, c.Region, endpoint)}, err
}

func (s *store) Read(ctx context.Context, name, known string) (*destination.Remote, error) {
	secret, err := destination.Fetch(ctx, s.Connection, func() (*sm.Secret, error) { return s.api.Describe(ctx, name) })
	switch {
	case aws.Code(err) == sm.NotFound:
		return nil, nil
	case err != nil:
		return nil, err
	case secret.Name != name: // the end of the name was taken for the suffix of an ARN
		return nil, fault.New(fault.Precondition, "AWS resolves this name to another secret; rename the secret")
	}
	r := &destination.Remote{Owner: secret.Tag(destination.Tag), Deleted: secret.DeletedDate != 0, Managed: s.managed(secret)}
	r.ID, r.Version = secret.ARN, secret.VersionAt(sm.Current)
	if r.Deleted || r.Version == "" || r.Version == known {
		return r, nil
	}
	value, err := destination.Fetch(ctx, s.Connection, func() (*sm.Value, error) { return s.api.Get(ctx, r.ID) })
	if err != nil {
		return nil, err
	}
	r.Version, r.Value = value.VersionID, &content.Value{Data: value.Bytes(), Binary: value.SecretString == nil}
	return r, nil
}

func (s *store) managed(secret *sm.Secret) string {
	switch {
	case secret.OwningService != "":
		return "another AWS service manages it"
	case secret.RotationEnabled:
		return "AWS rotates it; turn off its rotation there"
	case secret.PrimaryRegion != "" && secret.PrimaryRegion != s.Region:
		return "it is a replica; sync to its primary region"
	}
	return ""
}

func (s *store) Write(ctx context.Context, c destination.Change) (destination.Revision, error) {
	tag, value := sm.Tag{Key: destination.Tag, Value: c.Owner}, sm.Content{SecretBinary: c.Value.Data}
	if !c.Value.Binary {
		value = sm.Text(string(c.Value.Data))
	}
	if c.Seen == nil {
		arn, err := destination.Fetch(ctx, s.Connection, func() (string, error) { return s.api.Create(ctx, c.Name, c.Token, value, tag) })
		return destination.Revision{ID: arn, Version: c.Token}, err
	}
	var requests []func() error
	result := c.Seen.Revision
	if c.Seen.Deleted {
		requests = append(requests, func() error { return s.api.Restore(ctx, result.ID) })
	}
	if c.Seen.Owner != c.Owner {
		requests = append(requests, func() error { return s.api.Tag(ctx, result.ID, tag) })
	}
	if !c.Seen.Has(c.Value) {
		// Moving the label compares and swaps, so a delayed change cannot replace a later one.
		result.Version = c.Token
		requests = append(requests,
			func() error { return s.api.Put(ctx, result.ID, c.Token, stage, value) },
			func() error { return s.api.MoveStage(ctx, result.ID, sm.Current, c.Seen.Version, c.Token) },
		)
	}
	for _, request := range requests {
		if err := s.Send(ctx, request); err != nil {
			return destination.Revision{}, err
		}
	}
	return result, nil
}

func (s *store) Delete(ctx context.Context, _ string, seen *destination.Remote) error {
	return s.Send(ctx, func() error { return s.api.Delete(ctx, seen.ID) })
}
