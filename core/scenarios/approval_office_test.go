package scenarios_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	read, write, remove = engine.Read, engine.Write, engine.Delete

	secretPath      = "secret/data/prod/root"
	requirementPath = "sys/approval-requirements/secret/prod/root"
	controlGroup    = `control_group = { factor "second" { identity { group_names = ["security"] approvals = 1 } } }`
)

// office is a cluster with a secret that requires approval by the group security: bob and carol.
type office struct {
	*coretest.Stage
	alice, bob, carol *coretest.Stage
}

func newOffice(t *testing.T) *office {
	t.Parallel()
	s := coretest.New(t, coretest.Options{Methods: []engine.Engine{userpass.WeakEngine(), approle.Engine()}}).Unseal()
	o := &office{s, s.Person("alice"), s.Person("bob", "default"), s.Person("carol", "default")}
	o.members("bob", "carol")
	s.JSON(write, secretPath, `{"data": {"password": "first"}}`)
	s.JSON(write, requirementPath, `{"approvers": ["group:security"]}`)
	return o
}

func (o *office) entity(name string) string {
	return o.JSON(read, "identity/entity/name/"+name, "")["id"].(string)
}

func (o *office) members(names ...string) {
	for i, name := range names {
		names[i] = o.entity(name)
	}
	o.JSON(write, "identity/group/name/security", fmt.Sprintf(`{"member_entity_ids": ["%s"]}`, strings.Join(names, `","`)))
}

func (o *office) policy(name, text string) {
	o.Helper()
	o.Must(write, "sys/policies/acl/"+name, &conclavev1.WritePolicyRequest{Policy: text})
}

func text(input string) proto.Message { return &conclavev1.CallRequest{Input: []byte(input)} }

// login returns the holder of the token that a write creates.
func login(s *coretest.Stage, path, input string) *coretest.Stage {
	s.Helper()
	return s.WithToken(s.Must(write, path, text(input)).(*conclavev1.LoginResponse).Token)
}

// request is an open approval request.
type request struct {
	*coretest.Stage
	path, token string
}

func ask(s *coretest.Stage, verb engine.Verb, path, input string) request {
	s.Helper()
	r := s.Request(verb, path, text(input))
	r.Approval.Mode = approval.Wrap
	out, err := s.Do(r)
	info, ok := out.(*conclavev1.WrapInfo)
	if !ok {
		s.Fatalf("%s %s was not held for approval: %v", verb, path, err)
	}
	return request{s, "sys/approvals/" + info.Accessor, fmt.Sprintf(`{"token": %q}`, info.Token)}
}

func (r request) approvedBy(approvers ...*coretest.Stage) request {
	r.Helper()
	for _, s := range approvers {
		s.JSON(write, r.path+"/approve", "")
	}
	return r
}

func (r request) unwrap() proto.Message {
	r.Helper()
	return r.WithToken("").Must(write, "sys/wrapping/unwrap", text(r.token))
}

func (r request) fails(message string) {
	r.Helper()
	r.WithToken("").Rejects(write, "sys/wrapping/unwrap", r.token, message)
}

// newUser logs in through a new auth method, which creates a new entity.
func newUser(creator *coretest.Stage, name string) *coretest.Stage {
	method, password := "auth/"+state.NewID(), fmt.Sprintf(`{"password": %q}`, state.NewID())
	creator.JSON(write, "sys/"+method, `{"type": "userpass"}`)
	creator.JSON(write, method+"/users/"+name, password)
	return login(creator, method+"/login/"+name, password)
}
