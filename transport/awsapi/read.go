package awsapi

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func dateOf(t *timestamppb.Timestamp) sm.Time { return sm.Time(t.AsTime().UnixMilli()) / 1000 }

// version describes a version in a response.
type version struct {
	VersionID     string   `json:"VersionId,omitempty"`
	VersionStages []string `json:",omitempty"`
	CreatedDate   sm.Time  `json:",omitempty"`
}

func versionOf(v *conclavev1.StagedVersion) version {
	return version{v.Id, v.Stages, dateOf(v.Created)}
}

type secretValue struct {
	ref
	version
	SecretString *string `json:",omitempty"`
	SecretBinary []byte  `json:",omitzero"`
}

func valueOf(r ref, secret *conclavev1.StagedSecret) *secretValue {
	out := &secretValue{ref: r.as(secret.Naming), version: versionOf(secret.Versions[0])}
	if value := content.Of(secret.Value); value.Binary {
		out.SecretBinary = append([]byte{}, value.Data...)
	} else {
		out.SecretString = new(string(value.Data))
	}
	return out
}

type getInput struct {
	secretID
	VersionID    string `json:"VersionId"`
	VersionStage string
}

func (c *call) getSecretValue(ctx context.Context, in getInput) (*secretValue, error) {
	r, err := c.locate(in.SecretID)
	if err != nil {
		return nil, err
	}
	secret, err := c.read(ctx, r, &conclavev1.StagedGetRequest{VersionId: in.VersionID, Stage: in.VersionStage})
	if err != nil {
		return nil, err
	}
	return valueOf(r, secret), nil
}

func (c *call) read(ctx context.Context, r ref, in *conclavev1.StagedGetRequest) (*conclavev1.StagedSecret, error) {
	return r.check(do[*conclavev1.StagedSecret](ctx, c, c.kv(engine.Read, "data", r.path, in)))
}

type batchInput struct {
	SecretIDList []string `json:"SecretIdList"`
	Filters      filters
	paging
}

type batchOutput struct {
	SecretValues []*secretValue
	Errors       []sm.Failure
	NextToken    string `json:",omitempty"`
}

func (b *batchOutput) fail(id string, err error) {
	e := exceptionOf(err)
	b.Errors = append(b.Errors, sm.Failure{SecretID: id, ErrorCode: e.Code, Message: e.Message})
}

func (c *call) batchGetSecretValue(ctx context.Context, in batchInput) (*batchOutput, error) {
	out, ids := &batchOutput{SecretValues: []*secretValue{}, Errors: []sm.Failure{}}, in.SecretIDList
	switch {
	case (len(ids) == 0) == (len(in.Filters) == 0):
		return nil, fault.New(fault.Invalid, "specify either SecretIdList or Filters")
	case len(ids) > sm.MaxBatch || len(ids) > 0 && in.paging != paging{}:
		return nil, fault.New(fault.Invalid, "SecretIdList can have at most %d secrets, and has no pages", sm.MaxBatch)
	case len(ids) == 0:
		page, next, err := c.list(ctx, listInput{Filters: in.Filters, paging: in.paging}, sm.MaxBatch)
		if err != nil {
			return nil, err
		}
		for _, secret := range page {
			ids = append(ids, in.Filters.spell(secret.Name))
		}
		out.NextToken = next
	}
	return out, c.readAll(ctx, ids, out)
}

// readAll reads the current versions from one state.
func (c *call) readAll(ctx context.Context, ids []string, out *batchOutput) error {
	var valid []string
	var refs []ref
	var ops []core.Op
	for _, id := range ids {
		r, err := c.locate(id)
		if err != nil {
			out.fail(id, err)
			continue
		}
		valid, refs = append(valid, id), append(refs, r)
		ops = append(ops, c.kv(engine.Read, "data", r.path, new(conclavev1.StagedGetRequest)))
	}
	if len(ops) == 0 {
		_, err := c.caller(ctx)
		return err
	}
	results, err := c.Do(ctx, c.request(ops...))
	if len(ops) == 1 && (fault.KindOf(err).Final() || fault.Is(err, fault.Denied)) { // core fails such a request as a whole
		results, err = []core.Result{{Err: err}}, nil
	}
	for i, result := range results {
		if secret, err := refs[i].check(outputOf[*conclavev1.StagedSecret](result)); err != nil {
			out.fail(valid[i], err)
		} else {
			out.SecretValues = append(out.SecretValues, valueOf(refs[i], secret))
		}
	}
	return err
}

func (c *call) describe(ctx context.Context, id string) (ref, *conclavev1.StagedSecret, error) {
	r, err := c.locate(id)
	if err != nil {
		return r, nil, err
	}
	secret, err := r.check(do[*conclavev1.StagedSecret](ctx, c, c.kv(engine.Read, "metadata", r.path, new(conclavev1.StagedRequest))))
	return r.as(secret.GetNaming()), secret, err
}

func descriptionOf(r ref, secret *conclavev1.StagedSecret) *sm.Secret {
	out := &sm.Secret{
		ARN: r.ARN, Name: r.Name, Description: secret.Description, Stages: map[string][]string{},
		CreatedDate: dateOf(secret.Created), LastChangedDate: dateOf(secret.Updated), DeletedDate: dateOf(secret.Deleted),
	}
	for _, key := range slices.Sorted(maps.Keys(secret.Tags)) {
		out.Tags = append(out.Tags, sm.Tag{Key: key, Value: secret.Tags[key]})
	}
	for _, v := range secret.Versions {
		if len(v.Stages) > 0 {
			out.Stages[v.Id] = v.Stages
		}
	}
	return out
}

func (c *call) describeSecret(ctx context.Context, in secretID) (*sm.Secret, error) {
	r, secret, err := c.describe(ctx, in.SecretID)
	if err != nil {
		return nil, err
	}
	return descriptionOf(r, secret), nil
}

// getResourcePolicy reports that the secret has none. Terraform asks for every secret.
func (c *call) getResourcePolicy(ctx context.Context, in secretID) (ref, error) {
	r, _, err := c.describe(ctx, in.SecretID)
	return r, err
}

type versionsInput struct {
	secretID
	paging
	IncludeDeprecated bool
}

type versionsOutput struct {
	ref
	Versions  []version
	NextToken string `json:",omitempty"`
}

func (c *call) listSecretVersionIDs(ctx context.Context, in versionsInput) (*versionsOutput, error) {
	after, size, err := in.parse(sm.MaxPage)
	if err != nil {
		return nil, err
	}
	r, secret, err := c.describe(ctx, in.SecretID)
	if err != nil {
		return nil, err
	}
	versions := []version{}
	for _, v := range secret.Versions {
		if in.IncludeDeprecated || len(v.Stages) > 0 {
			versions = append(versions, versionOf(v))
		}
	}
	page, next := engine.Page(versions, after, int64(size), func(v version) string { return engine.NewestFirst(v.CreatedDate.Time(), v.VersionID) })
	out := &versionsOutput{ref: r, Versions: page}
	if next != nil {
		out.NextToken = nextToken(*next)
	}
	return out, nil
}
