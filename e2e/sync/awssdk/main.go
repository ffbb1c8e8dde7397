// Command awssdk checks the stand-in for AWS Secrets Manager with AWS's SDK. The stand-in must have
// 150 secrets and a clock that stands still.
//
//	awssdk ENDPOINT REGION ACCESS_KEY_ID
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	sm "github.com/aws/aws-sdk-go-v2/service/secretsmanager"
	"github.com/aws/aws-sdk-go-v2/service/secretsmanager/types"
	"github.com/aws/smithy-go"
)

func main() {
	log.SetFlags(log.Lshortfile)
	c := sm.New(sm.Options{
		BaseEndpoint: &os.Args[1], Region: os.Args[2], Retryer: aws.NopRetryer{},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: os.Args[3], SecretAccessKey: "unused"}, nil
		}),
	})
	for _, check := range []func(context.Context, *sm.Client){pages, versions, deletion, limits, rates} {
		check(context.Background(), c)
	}
}

func must[T any](out T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return out
}

func expect(ok bool) {
	if !ok {
		log.Panic("unexpected response")
	}
}

func code(_ any, err error) string {
	if e, ok := errors.AsType[smithy.APIError](err); ok {
		return e.ErrorCode()
	}
	return fmt.Sprint(err)
}

var name = new("app/db")

func pages(ctx context.Context, c *sm.Client) {
	var sizes []int
	for p := sm.NewListSecretsPaginator(c, &sm.ListSecretsInput{MaxResults: new(int32(100))}); p.HasMorePages(); {
		sizes = append(sizes, len(must(p.NextPage(ctx)).SecretList))
	}
	expect(slices.Equal(sizes, []int{100, 50}))
	batch := must(c.BatchGetSecretValue(ctx, &sm.BatchGetSecretValueInput{SecretIdList: []string{"listed/1", "missing"}}))
	expect(*batch.SecretValues[0].SecretString == "x" && *batch.Errors[0].SecretId == "missing")
}

func versions(ctx context.Context, c *sm.Client) {
	first := must(c.CreateSecret(ctx, &sm.CreateSecretInput{Name: name, SecretString: new("é<")}))
	expect(code(c.CreateSecret(ctx, &sm.CreateSecretInput{Name: name, SecretString: new("x")})) == "ResourceExistsException")
	second := must(c.PutSecretValue(ctx, &sm.PutSecretValueInput{SecretId: first.ARN, SecretBinary: []byte{0, 0xff}, VersionStages: []string{"OWN"}}))
	expect(*must(c.GetSecretValue(ctx, &sm.GetSecretValueInput{SecretId: name})).SecretString == "é<")
	move := &sm.UpdateSecretVersionStageInput{SecretId: name, VersionStage: new("AWSCURRENT"), RemoveFromVersionId: first.VersionId, MoveToVersionId: second.VersionId}
	must(c.UpdateSecretVersionStage(ctx, move))
	expect(code(c.UpdateSecretVersionStage(ctx, move)) == "InvalidParameterException")
	must(c.TagResource(ctx, &sm.TagResourceInput{SecretId: name, Tags: []types.Tag{{Key: new("k"), Value: new("v")}}}))
	d := must(c.DescribeSecret(ctx, &sm.DescribeSecretInput{SecretId: name}))
	expect(*d.Tags[0].Value == "v" && d.VersionIdsToStages[*first.VersionId][0] == "AWSPREVIOUS" && time.Since(*d.CreatedDate).Abs() < time.Hour)
}

func deletion(ctx context.Context, c *sm.Client) {
	must(c.DeleteSecret(ctx, &sm.DeleteSecretInput{SecretId: name}))
	expect(must(c.DescribeSecret(ctx, &sm.DescribeSecretInput{SecretId: name})).DeletedDate != nil)
	expect(code(c.GetSecretValue(ctx, &sm.GetSecretValueInput{SecretId: name})) == "InvalidRequestException")
	expect(code(c.CreateSecret(ctx, &sm.CreateSecretInput{Name: name})) == "InvalidRequestException")
	must(c.RestoreSecret(ctx, &sm.RestoreSecretInput{SecretId: name}))
	expect(code(c.DescribeSecret(ctx, &sm.DescribeSecretInput{SecretId: new("missing")})) == "ResourceNotFoundException")
}

func limits(ctx context.Context, c *sm.Client) {
	create := func(name string, size int) (any, error) {
		return c.CreateSecret(ctx, &sm.CreateSecretInput{Name: &name, SecretString: new(strings.Repeat("x", size))})
	}
	must(create(strings.Repeat("n", 505)+"/_+=.@-", 65536))
	const invalid = "ValidationException"
	expect(code(create(strings.Repeat("n", 513), 1)) == invalid)
	expect(code(create("a b", 1)) == invalid)
	expect(code(create("large", 65537)) == invalid)
	expect(code(create("empty", 0)) == invalid)
	expect(code(c.ListSecrets(ctx, &sm.ListSecretsInput{MaxResults: new(int32(101))})) == invalid)
	expect(code(c.BatchGetSecretValue(ctx, &sm.BatchGetSecretValueInput{SecretIdList: slices.Repeat([]string{"a"}, 21)})) == invalid)
}

func rates(ctx context.Context, c *sm.Client) {
	const used = 3 // by versions, of the 50 that PutSecretValue and UpdateSecretVersionStage share
	put := func() (any, error) {
		return c.PutSecretValue(ctx, &sm.PutSecretValueInput{SecretId: new("listed/1"), SecretString: new("y")})
	}
	for range 50 - used {
		must(put())
	}
	_, err := put()
	expect(retry.IsErrorThrottles(retry.DefaultThrottles).IsErrorThrottle(err).Bool())
}
