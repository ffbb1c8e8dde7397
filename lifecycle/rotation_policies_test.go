package lifecycle_test

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Release 0.2.0 accepted the path "*" for a webhook, and exceptions of any length.
func TestReleasedWebhookPoliciesAndExceptionsKeepWorking(t *testing.T) {
	t.Parallel()
	s, k := scenario.NewWithRotator(t)
	s.Must(engine.Write, "secret/data/exempt", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	s.Op(engine.Write, "sys/rotation/pause/secret/exempt", `{"paused": true}`) // creates its record
	exception := &conclavev1.RotationException{Reason: "vendor", RequestedBy: "a", ApprovedBy: "b", Expires: timestamppb.New(s.Node.Clock.AddDate(10, 0, 0))}
	_, err := domain.Change(t.Context(), s.Services.Host, func(tx *state.Tx) error {
		tx.AllowAll()
		for path := range tx.View.Scan(state.RotationsPrefix, "") {
			if err := state.Write(tx, path, &peerv1.RotationRecord{Exception: exception}, 0); err != nil {
				return err
			}
		}
		tx.Delete("core/rotation-terms/keys")
		return state.Write(tx, "core/rotation-policies/keys", &conclavev1.RotationPolicy{Name: "keys", Path: "*", MaxAgeSeconds: 30 * 86400, Rotator: "webhook", Webhook: "keys"}, 0)
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Advance(31 * 24 * time.Hour)
	awaitRotation(s, "key", "first")
	if notes := fmt.Sprint(s.RotationState("exempt")["notes"]); notes != "[exempt no-owner]" {
		t.Errorf("the notes of the exempt secret are %s", notes)
	}

	moved := httptest.NewServer(k)
	defer moved.Close()
	s.Op(engine.Write, "sys/webhooks/keys", `{"url": "`+moved.URL+`", "allow_loopback": true}`)
	suspended := func() bool { return s.Op(engine.Read, "sys/rotation/policies/keys", "")["suspended"] != nil }
	if !suspended() {
		t.Error("the policy follows its webhook to another address")
	}
	const policy = `{"path": "*", "max_age": "30d", "rotator": "webhook", "webhook": "keys"}`
	if s.Op(engine.Write, "sys/rotation/policies/keys", policy); suspended() {
		t.Error("the policy stays suspended")
	}
	s.Op(engine.Write, "sys/rotation/policies/keys", `{"paused": true}`)
	if _, err := s.As(s.Bearer, engine.Write, "sys/rotation/policies/new", policy); !fault.Is(err, fault.Invalid) {
		t.Errorf("a new policy with the path *: %v", err)
	}
}

// Narrowing a policy left its secrets to one that rotated them, without a question.
func TestThePreviewHasSecretsThatPassToAnotherPolicy(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d", "rotator": "generate"}`)
	s.Op(engine.Write, "sys/rotation/policies/manual", `{"path": "secret/app/*", "max_age": "90d"}`)
	for _, path := range []string{"app/db", "app/vendor/mail", "other"} {
		s.Must(engine.Write, "secret/data/"+path, scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	}
	s.Advance(100 * 24 * time.Hour)
	rotates := fmt.Sprint(s.Op(engine.Write, "sys/rotation/policies/manual/preview", `{"path": "secret/app/vendor/*"}`)["rotates"])
	if !strings.Contains(rotates, "count:1 ") || !strings.Contains(rotates, "passes to the policy all path:secret/app/db") {
		t.Errorf("the preview rotates %s", rotates)
	}
}
