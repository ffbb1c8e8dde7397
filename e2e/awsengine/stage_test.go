//go:build accept && linux

// Package awsengine tests the AWS secrets engine with core, in one process.
package awsengine

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine/awsaccount"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	awsmethod "github.com/conclave-secrets/conclave/auth/aws"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/aws"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	deployARN  = "arn:aws:iam::" + iamtest.Account + ":role/ci/deploy"
	partnerARN = "arn:aws:iam::210987654321:role/deploy"
)

// stage is a cluster with the engine at aws/, whose jobs run.
type stage struct {
	*coretest.Stage
	aws  *iamtest.Server
	life *life
	stop func()
}

// node has a clock that runs, and commits only while it is alive.
type node struct {
	*coretest.Node
	life *life
}

func (node) Now() time.Time { return time.Now() }

func (n node) View(context.Context) (*fsm.State, time.Time, error) {
	return n.FSM.State(), time.Now(), nil
}

func (n node) Propose(ctx context.Context, txn fsm.Txn) (verdict fsm.Verdict, err error) {
	if !n.life.step(func() { verdict, err = n.Node.Propose(ctx, txn) }) {
		return fsm.Verdict{}, fault.New(fault.Unknown, "the node was killed")
	}
	return verdict, err
}

func newStage(t *testing.T, more ...engine.Engine) *stage {
	account := iamtest.Unstarted()
	return newStageOn(t, account, account.Network, more...)
}

func newStageOn(t *testing.T, account *iamtest.Server, network awsaccount.Network, more ...engine.Engine) *stage {
	s := &stage{aws: account, life: new(life)}
	s.Stage = coretest.New(t, coretest.Options{
		Engines: append(more, aws.New(network)), Methods: []engine.Engine{coretest.Directory("directory", false), awsmethod.New(network)},
		Wrap: func(n *coretest.Node) (domain.Node, core.Peers) { return node{n, s.life}, nil },
	}).Unseal()
	s.aws.Add("role", "/ci/", "deploy")
	s.aws.Add("user", "/", "billing")
	s.write("sys/mounts/aws", `{"type": "aws"}`)
	s.write("aws/config/root", toJSON(s.aws.Config()))
	s.write("aws/roles/deploy", `{"credential_type": "assumed_role", "default_sts_ttl": "15m", "role_arns": "`+deployARN+`"}`)
	s.write("aws/roles/partner", `{"credential_type": "assumed_role", "role_arns": "`+partnerARN+`"}`)
	s.write("aws/roles/user", `{"credential_type": "iam_user", "user_path": "/conclave/", "iam_groups": "a,b",
		"policy_arns": "arn:aws:iam::aws:policy/ReadOnlyAccess", "policy_document": "{\"Statement\": []}"}`)
	s.runJobs()
	t.Cleanup(func() { s.stop() })
	return s
}

func (s *stage) runJobs() {
	s.stop = s.RunJobs("intents", "leases", "rotations", "rotation-policies", "rotation-steps", "breakglass")
}

// inVirtualTime runs a test in which wait takes no real time.
func inVirtualTime(t *testing.T, test func(*stage)) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) { test(newStage(t)) })
}

func wait(d time.Duration) { <-time.After(d) }

// skip lets a long time pass without the jobs polling, and then lets them catch up.
func (s *stage) skip(d time.Duration) {
	s.stop()
	wait(d)
	s.runJobs()
	wait(15 * time.Second)
}

func toJSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

func (s *stage) request(verb engine.Verb, path, input string) *core.Request {
	return s.Request(verb, path, &conclavev1.CallRequest{Input: []byte(input)})
}

// write returns the warnings.
func (s *stage) write(path, input string) string {
	s.Helper()
	results, _, err := s.Core.Do(s.Context(), s.request(engine.Write, path, input))
	if err != nil {
		s.Fatalf("%s: %s", path, fault.Detail(err))
	}
	return strings.Join(results[0].Warnings, "\n")
}

func (s *stage) fails(verb engine.Verb, path, input, want string) {
	s.Helper()
	if _, err := s.Do(s.request(verb, path, input)); err == nil || !strings.Contains(err.Error(), want) {
		s.Errorf("%s %s %s: %v, want an error with %q", verb, path, input, err, want)
	}
}

func (s *stage) says(text, want string) {
	s.Helper()
	if !strings.Contains(text, want) {
		s.Errorf("%q lacks %q", text, want)
	}
}

type issued struct {
	*conclavev1.AWSEngineCredentials
	// lease is the input of a revocation.
	lease string
}

func (s *stage) get(path, input string) issued {
	s.Helper()
	out := s.Must(engine.Read, "aws/"+path, &conclavev1.CallRequest{Input: []byte(input)})
	leased, _ := out.(*conclavev1.Leased)
	c := issued{lease.Answer(out).(*conclavev1.AWSEngineCredentials), toJSON(map[string]string{"lease_id": leased.GetLease().GetId()})}
	s.accepted(true, c)
	return c
}

func (s *stage) revoke(c issued) string {
	s.Helper()
	return s.write("sys/leases/revoke", c.lease)
}

func (s *stage) accepted(want bool, all ...issued) {
	s.Helper()
	for i, c := range all {
		if s.aws.Accepts(c.AccessKey, c.SecretKey) != want {
			s.Fatalf("credentials %d (%s): accepted is %v", i, c.Arn, !want)
		}
	}
}

func (s *stage) hasNoDynamicUsers() {
	s.Helper()
	if users := s.aws.Users(); len(users) != 2 {
		s.Errorf("AWS has the users %v", users)
	}
}

const staticRole = `{"username": "billing", "rotation_period": "1h"}`
