package core_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	grpcstatus "github.com/conclave-secrets/conclave/transport/status"
)

// forwarding makes the next write take the way from a follower to the leader.
func forwarding(s *scenario.Stage) {
	s.Node.Hung = make(chan struct{}, 1)
	s.Node.OnForward = func(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		s.Node.Hung = nil
		return s.Core.Forwarded(ctx, message)
	}
}

func checkCode(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error, want %s", want)
	}
	sent := grpcstatus.Detail(err)
	if got := fmt.Sprintf("%s %v", sent.Code, sent.Details); got != want {
		t.Errorf("%v: got %q, want %q", err, got, want)
	}
}

func TestErrorCodesSurviveForwardingAndRetries(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Write("sys/labels/secret", `{"required": ["owner", "environment"]}`)
	s.Write("sys/mounts/transit", `{"type": "transit"}`)
	s.Write("transit/keys/release", `{"type": "ed25519"}`)
	for _, c := range []struct{ path, input, want string }{
		{"secret/data/app", `{"data": {"k": "v"}}`, "labels_missing map[labels:owner,environment]"},
		{"sys/policies/acl/syntax", `{"policy": "\n\n= path"}`, "policy_invalid map[line:3]"},
		{"sys/policies/acl/rules", `{"policy": "\na = 1\nb = 2"}`, "policy_invalid map[line:2]"},
		{"sys/future", "{}", "no_route map[path:sys/future]"},
		{"nowhere/x", "{}", "no_route map[path:nowhere/x]"},
		{"auth/nowhere/x", "{}", "no_route map[path:auth/nowhere/x]"},
		{"transit/keys/missing/rotate", "{}", "key_not_found map[]"},
		{"transit/sign/release", `{"input": "eA==", "prehashed": true}`, "prehashed_unsupported map[]"},
	} {
		for retry := range 2 {
			r := s.Request(engine.Write, c.path, &conclavev1.CallRequest{Input: []byte(c.input)})
			r.IdempotencyKey, r.Overtakes = c.path, true // stores the rejection
			forwarding(s)
			_, err := s.Do(r)
			checkCode(t, err, c.want)
			if retry == 0 { // from here on, only the stored response rejects the secret
				s.Write("sys/labels/secret", `{"required": []}`)
			}
		}
	}
}

func TestErrorCodesOfApprovals(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Secret("app/db", "web", "prod")
	s.RequireApproval("secret/app/db")
	_, err := s.Try(engine.Read, "secret/data/app/db", "")
	checkCode(t, err, "approval_required map[approvers:1 of approver path:secret/data/app/db verb:read]")

	r := s.Request(engine.Read, "secret/data/app/db", new(conclavev1.GetRequest))
	r.Approval = approval.Options{Mode: approval.Repeat, Reason: "a test"}
	forwarding(s)
	_, err = s.Do(r)
	held := s.Must(engine.Read, "sys/approvals", new(conclavev1.CallRequest)).(*conclavev1.ApprovalRequests).Requests
	if len(held) != 1 {
		t.Fatalf("%d requests are held: %v", len(held), err)
	}
	checkCode(t, err, "approval_pending map[request_id:"+held[0].Id+"]")

	checks := &conclavev1.PermissionsRequest{Checks: []string{"read secret/data/app/db", "read sys/future"}}
	out := s.Must(engine.Read, "sys/internal/ui/permissions", checks).(*conclavev1.PermissionsResponse)
	if !slices.Equal(out.NeedsApproval, []bool{true, false}) {
		t.Errorf("the permissions are %v", out)
	}
}

func TestErrorCodesOfMissingMounts(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	_, unsupported := s.Try(engine.Read, "gcp/config", "")
	watch := &core.Watch{Request: s.Request(engine.Read, "nowhere/data/app", new(conclavev1.WatchRequest))}
	for _, err := range []error{unsupported, s.Core.Watch(t.Context(), watch, nil)} {
		if err == nil || fault.From(err).Code != fault.NoRoute {
			t.Errorf("%v has no code", err)
		}
	}
}
