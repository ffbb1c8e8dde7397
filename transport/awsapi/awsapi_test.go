package awsapi_test

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/transport/vaulthttp"
)

const (
	endpoint   = "https://127.0.0.1/aws"
	everything = `path "secret/*" { capabilities = ["create", "read", "update", "delete", "scan"] }`
	denied     = "AccessDeniedException"
	unknown    = "UnrecognizedClientException"
)

// stage is a cluster with the API enabled. As a transport, it serves requests without a network.
type stage struct {
	*coretest.Stage
	// alter changes requests after they are signed.
	alter func(*http.Request)
}

func newStage(t testing.TB) *stage {
	s := &stage{Stage: coretest.New(t, coretest.Options{Methods: []engine.Engine{jwt.Engine()}}).Unseal()}
	s.JSON(engine.Write, "sys/aws-api/config", `{"kv_mount": "secret"}`)
	return s
}

func (s *stage) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.TLS, r.RemoteAddr = &(tls.ConnectionState{CurveID: tls.X25519MLKEM768}), "127.0.0.1:1"; s.alter != nil {
		s.alter(r)
	}
	w := httptest.NewRecorder()
	(&vaulthttp.Server{Core: s.Core, Logger: slog.New(slog.DiscardHandler)}).ServeHTTP(w, r)
	return w.Result(), nil
}

// holder returns a caller with a new token.
func (s *stage) holder(policy string, in *conclavev1.CreateTokenRequest) *coretest.Stage {
	in.Policies = []string{"p" + state.NewID()}
	s.JSON(engine.Write, "sys/policies/acl/"+in.Policies[0], fmt.Sprintf(`{"policy": %q}`, policy))
	holder := *s.Stage
	holder.Operator, holder.Bearer = nil, s.Must(engine.Write, "auth/token/create", in).(*conclavev1.LoginResponse).Token
	return &holder
}

// session is an AWS client.
type session struct {
	*stage
	keys     aws.Credentials
	endpoint string
}

func (s *stage) sessionOf(holder *coretest.Stage) session {
	keys := holder.Must(engine.Write, awssession.CredentialsPath, new(conclavev1.Nothing)).(*conclavev1.AwsApiCredentials)
	return session{s, aws.Credentials{AccessKeyID: keys.AccessKeyId, SecretAccessKey: keys.SecretAccessKey, SessionToken: keys.SessionToken}, endpoint}
}

func (s *stage) session(policy string) session {
	return s.sessionOf(s.holder(policy, new(conclavev1.CreateTokenRequest)))
}

// response has the fields of all actions.
type response struct {
	sm.Value
	SecretList                             []sm.Secret
	SecretValues                           []sm.Value
	Errors                                 []sm.Failure
	Description, NextToken, RandomPassword string
}

func (s session) try(action, input string) (out response, err error) {
	c := aws.Client{Transport: s.stage, Credentials: aws.Static(s.keys), Service: "secretsmanager", Target: "secretsmanager", Region: "local", Endpoint: s.endpoint}
	err = c.Call(s.Context(), action, json.RawMessage(input), &out)
	return out, err
}

func (s session) call(action, input string, args ...any) response {
	s.Helper()
	out, err := s.try(action, fmt.Sprintf(input, args...))
	if err != nil {
		s.Fatalf("%s: %v", action, err)
	}
	return out
}

// fails expects an error that contains a code or phrase.
func (s session) fails(want, action, input string, args ...any) {
	s.Helper()
	if _, err := s.try(action, fmt.Sprintf(input, args...)); err == nil || !strings.Contains(err.Error(), want) {
		s.Errorf("%s %.80s: got %v, want %s", action, input, err, want)
	}
}

func (s session) has(id, stage, want string) {
	s.Helper()
	if got := string(s.call("GetSecretValue", `{"SecretId": %q, "VersionStage": %q}`, id, stage).Bytes()); got != want {
		s.Errorf("%s %s is %q, want %q", id, stage, got, want)
	}
}

func text(s string) *conclavev1.Value { return content.Value{Data: []byte(s)}.KV() }

func (s *stage) put(name, value string) {
	s.Must(engine.Write, "secret/data/"+name, &conclavev1.PutRequest{Value: text(value)})
}

func TestNamesAndARNs(t *testing.T) {
	t.Parallel()
	s := newStage(t).session(everything)
	s.put("db", "short")
	arn := s.call("CreateSecret", `{"Name": "/db-backup", "SecretString": "long"}`).ARN
	for _, id := range []string{"db-backup", "/db-backup", arn, arn[:len(arn)-7]} {
		s.has(id, "", "long")
	}
	const original = "arn:aws:secretsmanager:us-east-1:111122223333:secret:db-AbCdEf"
	s.fails(sm.NotFound, "GetSecretValue", `{"SecretId": %q}`, original)
	s.call("TagResource", `{"SecretId": "db", "Tags": [{"Key": %q, "Value": %q}]}`, content.OriginKey, original)
	s.has(original, "", "short")
	s.fails(sm.NotFound, "DeleteSecret", `{"SecretId": %q}`, original)
	for _, id := range []string{"db/", "../metadata/db", "/", "//db"} {
		s.fails(sm.NotFound, "GetSecretValue", `{"SecretId": %q}`, id)
	}
}

// The suffix of an ARN depended only on the name, and the leading slash was not stored.
func TestARNNamesOneSecret(t *testing.T) {
	t.Parallel()
	s := newStage(t).session(everything)
	s.put("prod/db", "from another API")
	for range 2 {
		former := s.call("DescribeSecret", `{"SecretId": "prod/db"}`).ARN
		s.call("DeleteSecret", `{"SecretId": %q, "ForceDeleteWithoutRecovery": true}`, former)
		arn := s.call("CreateSecret", `{"Name": "/prod/db", "SecretString": "new"}`).ARN
		for _, action := range []string{"GetSecretValue", "DescribeSecret", "UpdateSecret", "RestoreSecret", "DeleteSecret", "RotateSecret"} {
			s.fails(sm.NotFound, action, `{"SecretId": %q}`, former)
		}
		s.fails(sm.NotFound, "PutSecretValue", `{"SecretId": %q, "SecretString": "x"}`, former)
		s.call("DeleteSecret", `{"SecretId": %q, "ForceDeleteWithoutRecovery": true}`, former)
		s.has(arn, "", "new")
		for _, action := range []string{"GetSecretValue", "UpdateSecret", "DeleteSecret", "RestoreSecret"} {
			if got := s.call(action, `{"SecretId": "prod/db"}`).ARN; got != arn {
				t.Errorf("%s returns %s, want %s", action, got, arn)
			}
		}
		if listed := s.call("ListSecrets", `{}`).SecretList[0]; listed.Name != "/prod/db" || listed.ARN != arn {
			t.Errorf("it is listed as %s, %s", listed.Name, listed.ARN)
		}
	}
}

// Descriptions had the limits of KV.
func TestLongDescription(t *testing.T) {
	t.Parallel()
	s, long := newStage(t).session(everything), strings.Repeat("é\n", 1024)
	describes := func(want string) {
		t.Helper()
		if got := s.call("DescribeSecret", getDB).Description; got != want {
			t.Errorf("got %.20q, want %.20q", got, want)
		}
	}
	s.fails("at most 2048", "CreateSecret", `{"Name": "db", "Description": %q}`, long+"x")
	s.call("CreateSecret", `{"Name": "db", "Description": %q}`, long)
	s.put("db", "x")
	describes(long)
	s.JSON(engine.Write, "secret/metadata/db", `{"description": "short"}`)
	describes("short")
}

func TestInvalidRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	s := newStage(t).session(everything)
	s.call("CreateSecret", `{"Name": "largest", "SecretString": "%s"}`, strings.Repeat(`\u0001`, sm.MaxValue))
	before := s.Node.Index()
	for fields, want := range map[string]string{
		`"SecretString": ""`:                          "1 to 65536",
		`"SecretString": "\ud800"`:                    "SerializationException",
		`"SecretString": 1`:                           "wrong type",
		`"SecretString": "a", "SecretString": "b"`:    "same name",
		`"SecretString": "a", "SecretBinary": "AA=="`: "not both",
		`"SecretBinary": "!"`:                         "SecretBinary",
		`"ClientRequestToken": "short"`:               "32 to 64",
		`"KmsKeyId": "alias/mine"`:                    "KmsKeyId is not supported",
		`"AddReplicaRegions": [{}]`:                   "replication",
		`"Condition": 1`:                              `"Condition" is not supported`,

		`"SecretString": "` + strings.Repeat("x", sm.MaxValue+1) + `"`: "1 to 65536",
		`"SecretString": "` + strings.Repeat("x", 1<<20) + `"`:         "a request is limited",
	} {
		s.fails(want, "CreateSecret", `{"Name": "a", %s}`, fields)
	}
	s.fails(sm.InvalidParameter, "CreateSecret", `{"Name": "a//b"}`)
	s.fails("resource policies are not supported", "PutResourcePolicy", `{}`)
	s.fails("rotation functions", "RotateSecret", `{"SecretId": "largest", "RotationLambdaARN": "f"}`)
	s.fails("InvalidNextTokenException", "ListSecrets", `{"NextToken": "!"}`)
	s.fails("UnknownOperationException", "Encrypt", `{}`)
	if s.Node.Index() != before {
		t.Error("a rejected request has written something")
	}
}

func TestPages(t *testing.T) {
	t.Parallel()
	s := newStage(t).session(`path "secret/detailed-metadata/app/*" { capabilities = ["scan"] }`)
	for _, name := range []string{"app/d", "app/db2", "app/db", "app/db/x", "app/db1", "app/daé", "app/dc", "other"} {
		s.put(name, "x")
		s.Node.Clock = s.Node.Clock.Add(time.Second)
	}
	s.fails(denied, "ListSecrets", `{}`)
	const filter = `"Filters": [{"Key": "name", "Values": ["app/db", "!app/db1"]}]`
	for input, want := range map[string][]string{
		filter:                           {"app/db", "app/db/x", "app/db2"},
		filter + `, "SortOrder": "asc"`:  {"app/db2", "app/db", "app/db/x"},
		filter + `, "SortOrder": "desc"`: {"app/db/x", "app/db", "app/db2"},

		`"Filters": [{"Key": "name", "Values": ["/app/dc", "app/db2"]}]`: {"app/db2", "/app/dc"},
	} {
		for size := 1; size <= 4; size++ {
			var got []string
			for page, first := (response{}), true; first || page.NextToken != ""; first = false {
				page = s.call("ListSecrets", `{%s, "MaxResults": %d, "NextToken": %q}`, input, size, page.NextToken)
				for _, secret := range page.SecretList[:min(size, len(page.SecretList))] {
					got = append(got, secret.Name)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s in pages of %d: got %v, want %v", input, size, got, want)
			}
		}
	}
}

func TestRandomPassword(t *testing.T) {
	t.Parallel()
	s := newStage(t).session(everything)
	const digits = `"ExcludeLowercase": true, "ExcludeUppercase": true, "ExcludePunctuation": true`
	if got := s.call("GetRandomPassword", `{%s, "PasswordLength": 5, "ExcludeCharacters": "012345689"}`, digits); got.RandomPassword != "77777" {
		t.Errorf("got %q", got.RandomPassword)
	}
	s.fails("excludes all", "GetRandomPassword", `{%s, "ExcludeNumbers": true}`, digits)
	s.fails("between 4 and 4096", "GetRandomPassword", `{"PasswordLength": 3}`)
}

func TestRotateSecret(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t).session(everything)
		s.put("db", `{"password":"the first one"}`)
		s.JSON(engine.Write, "secret/metadata/db", `{"class": "password"}`)
		s.fails(sm.InvalidRequest, "RotateSecret", `{"SecretId": "db"}`)
		s.JSON(engine.Write, "sys/rotation/policies/p", `{"path": "secret/db", "max_age": "900d", "rotator": "generate"}`)
		defer s.RunJobs("rotation-steps", "rotation-policies")()
		s.call("RotateSecret", `{"SecretId": "db"}`)
		<-time.After(time.Minute)
		if got := s.call("GetSecretValue", `{"SecretId": "db"}`).Bytes(); strings.Contains(string(got), "first") {
			t.Error("the secret was not rotated")
		}
	})
}

func TestRecoveryWindowEnds(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t).session(everything)
		for name, days := range map[string]int{"early": 7, "late": 8} {
			s.put(name, "x")
			s.call("DeleteSecret", `{"SecretId": %q, "RecoveryWindowInDays": %d}`, name, days)
		}
		s.fails("marked for deletion", "CreateSecret", `{"Name": "early"}`)
		s.Node.Clock = s.Node.Clock.Add(7 * 24 * time.Hour)
		defer s.RunJobs("stale")()
		<-time.After(time.Minute)
		s = s.session(everything)
		s.fails(sm.NotFound, "RestoreSecret", `{"SecretId": "early"}`)
		s.call("RestoreSecret", `{"SecretId": "late"}`)
		s.has("late", "", "x")
	})
}

func FuzzActions(f *testing.F) {
	f.Add("PutSecretValue", `{"SecretId": "db", "SecretString": "x", "VersionStages": ["AWSPREVIOUS", "a", "a"]}`)
	f.Add("UpdateSecretVersionStage", `{"SecretId": "db", "VersionStage": "AWSCURRENT"}`)
	f.Add("ListSecrets", `{"Filters": [{"Key": "name", "Values": ["é", "è", "!"]}], "SortOrder": "desc"}`)
	f.Add("BatchGetSecretValue", `{"SecretIdList": ["", "arn:aws:secretsmanager:r:1:secret:-abcdef"]}`)
	f.Fuzz(func(t *testing.T, action, input string) {
		s := newStage(t).session(everything)
		s.put("db", "x")
		if _, err := s.try(action, input); strings.Contains(fmt.Sprint(err), "responded with status 5") {
			t.Error(err)
		}
	})
}
