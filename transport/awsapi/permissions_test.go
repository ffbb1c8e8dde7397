package awsapi_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *stage) lastRecord() (last audit.Record) {
	if err := s.AuditLog.Recent(1<<14, func(r *audit.Record) { last = *r }); err != nil {
		s.Fatal(err)
	}
	return last
}

// equivalents are actions with the operations that the gRPC API builds for the same purpose.
var equivalents = []struct {
	action, input string
	verb          engine.Verb
	path          string
	request       proto.Message
}{
	{"GetSecretValue", getDB, engine.Read, "data/db", new(conclavev1.GetRequest)},
	{"GetSecretValue", `{"SecretId": "db", "VersionStage": "AWSPREVIOUS"}`, engine.Read, "data/db", &conclavev1.GetRequest{Stage: "previous"}},
	{"DescribeSecret", getDB, engine.Read, "metadata/db", new(conclavev1.ReadMetadataRequest)},
	{"ListSecretVersionIds", getDB, engine.Read, "metadata/db", new(conclavev1.ReadMetadataRequest)},
	{"ListSecrets", `{}`, engine.Scan, "detailed-metadata", new(conclavev1.NamesRequest)},
	{"CreateSecret", `{"Name": "new", "SecretString": "v"}`, engine.Write, "data/new", &conclavev1.PutRequest{Value: text("v")}},
	{"PutSecretValue", `{"SecretId": "db", "SecretString": "v"}`, engine.Write, "data/db", &conclavev1.PutRequest{Value: text("v")}},
	{"TagResource", `{"SecretId": "db", "Tags": [{"Key": "a", "Value": "b"}]}`, engine.Write, "metadata/db", &conclavev1.WriteMetadataRequest{
		Metadata: &conclavev1.Metadata{CustomMetadata: &conclavev1.CustomMetadata{Fields: map[string]string{"a": "b"}}},
	}},
	{"RestoreSecret", getDB, engine.Write, "undelete/db", new(conclavev1.VersionsRequest)},
	{"DeleteSecret", getDB, engine.Delete, "metadata/db", new(conclavev1.PurgeRequest)},
}

func TestSamePermissionsAndAuditRecordsAsKVRequests(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	policies := []string{
		everything + "\n" + `path "secret/data/db" { capabilities = ["deny"] }`,
		strings.Replace(everything, "] }", "]\n denied_parameters = { version = [], custom_metadata = [] }\n}", 1),
		`environment = "dev"` + "\n" + everything,
	}
	for _, capability := range []string{"create", "read", "update", "delete", "scan"} {
		policies = append(policies, fmt.Sprintf(`path "secret/*" { capabilities = [%q] }`, capability))
	}
	// reset undoes a write.
	last := uint64(0)
	reset := func() {
		if s.Node.Index() != last {
			_, _ = s.Do(s.Request(engine.Delete, "secret/metadata/new", new(conclavev1.PurgeRequest)))
			s.put("db", "one")
			s.put("db", "two")
			last = s.Node.Index()
		}
	}
	// The clear fields are the parameters, which each API names in its own way.
	ignored := cmp.Options{
		cmpopts.IgnoreFields(audit.Record{}, "Time", "ID", "Edge", "Remote", "Duration", "Revision"),
		cmpopts.AcyclicTransformer("hashed", func(fields []audit.Field) []audit.Field {
			return slices.DeleteFunc(append([]audit.Field{}, fields...), func(f audit.Field) bool { return f.Hash == nil && f.Name != "reason" })
		}),
	}
	for _, policy := range policies {
		holder := s.holder(policy, new(conclavev1.CreateTokenRequest))
		client, decisions := s.sessionOf(holder), map[string]bool{}
		for _, e := range equivalents {
			reset()
			_, kvErr := holder.Do(holder.Request(e.verb, "secret/"+e.path, e.request))
			want := s.lastRecord()
			if decisions[want.Decision] = true; e.verb == engine.Scan && kvErr == nil {
				want.Fields = nil // a hash of the JSON document
			}
			reset()
			if _, err := client.try(e.action, e.input); (err == nil) != (kvErr == nil) || (aws.Code(err) == denied) != fault.Is(kvErr, fault.Denied) {
				t.Errorf("%s with %s: got %v, want %v", e.action, policy, err, kvErr)
			}
			if got := s.lastRecord(); got.Edge != "aws" || !cmp.Equal(want, got, ignored) {
				t.Errorf("%s by %s with %s:\n%s", e.action, got.Edge, policy, cmp.Diff(want, got, ignored))
			}
		}
		if !decisions["allowed"] || !decisions["denied"] {
			t.Errorf("%s decides only %v", policy, decisions)
		}
	}
}

func TestNoActionRevealsAValueWithoutRead(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.put("db", "hidden")
	s.put("open", "x")
	id := s.session(everything).call("GetSecretValue", getDB).VersionID
	writer := s.session(everything + "\n" + `path "secret/data/db" { capabilities = ["update"] }`)
	for _, guess := range []string{"hidden", "wrong"} {
		writer.fails(sm.Exists, "PutSecretValue", `{"SecretId": "db", "ClientRequestToken": %q, "SecretString": %q}`, id, guess)
	}
	batch := writer.call("BatchGetSecretValue", `{"Filters": [{"Key": "name", "Values": ["db", "open"]}]}`)
	if len(batch.SecretValues) != 1 || batch.SecretValues[0].Name != "open" || len(batch.Errors) != 1 || batch.Errors[0].ErrorCode != denied {
		t.Errorf("the batch has %+v", batch)
	}
}

func TestClientsAreListedAsReaders(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t)
		s.put("db", "x")
		s.sessionOf(s.holder(everything, &conclavev1.CreateTokenRequest{DisplayName: "billing"})).has("db", "", "x")
		s.Run()
		<-time.After(time.Minute)
		if readers := fmt.Sprint(s.JSON(engine.Read, "sys/readers/secret/data/db", ``)); !strings.Contains(readers, "billing") {
			t.Errorf("the readers are %s", readers)
		}
	})
}

func TestRequestsThatNeedApprovalAreDenied(t *testing.T) {
	t.Parallel()
	s := newStage(t).session(everything)
	s.put("db", "x")
	s.JSON(engine.Write, "identity/entity", `{"name": "bob"}`)
	s.JSON(engine.Write, "sys/approval-requirements/secret/db", `{"approvers": ["bob"]}`)
	s.fails("requires approval", "GetSecretValue", getDB)
	if batch := s.call("BatchGetSecretValue", `{"SecretIdList": ["db", "db"]}`); len(batch.SecretValues) > 0 {
		t.Error("a batch needs no approval")
	}
}
