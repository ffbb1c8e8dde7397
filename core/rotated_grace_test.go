package core_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// The field was never filled, so a service could not revoke the old key.
func TestAWebhookHearsWhichValueEnds(t *testing.T) {
	t.Parallel()
	s, k := setUpKeeper(t)
	s.op(engine.Write, "sys/rotation/rotate/secret/key", `{"compromised": true}`)
	s.awaitStep("key", "")
	if k.former != "first" {
		t.Errorf("the step finish names %q", k.former)
	}
}

func setUpGenerated(t *testing.T) *stage {
	s := setUp(t).unseal()
	s.op(engine.Write, "sys/rotation/policies/app", `{"path": "secret/*", "max_age": "90d", "rotator": "generate"}`)
	s.must(engine.Write, "secret/data/db", classed("first", conclavev1.Class_CLASS_PASSWORD))
	return s
}

// A rotation counts as under way during its grace, so a leaked value could not be ended for a day.
func TestACompromisedValueEndsDuringAGrace(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUpGenerated(t)
		s.op(engine.Write, "sys/rotation/rotate/secret/db", "")
		s.awaitStep("db", "grace")
		s.op(engine.Write, "sys/rotation/rotate/secret/db", `{"compromised": true}`)
		s.awaitStep("db", "")
		for version, readable := range map[uint32]bool{1: false, 2: false, 3: true} {
			if _, err := s.do(s.request(engine.Read, "secret/data/db", &conclavev1.GetRequest{Version: version})); (err == nil) != readable {
				t.Errorf("version %d: %v", version, err)
			}
		}
	})
}

// Of too many readers the silent ones are forgotten, and then all seemed to have the new value.
func TestTheFormerValueWaitsForForgottenReaders(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUpGenerated(t)
		s.policy("app", `path "secret/data/*" { capabilities = ["read"] }`)
		read := func(programs int) {
			for range programs {
				s.reads(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}}).Token, "db")
			}
			s.core.HandOverReaders(t.Context())
		}
		read(1)
		s.op(engine.Write, "sys/rotation/rotate/secret/db", "")
		s.awaitStep("db", "grace")
		s.later(2 * time.Minute)
		read(readers.Most)
		planned := s.rotation("db").Next
		defer s.runJobs()()
		testwait.Eventually(t, func() error {
			if s.rotation("db").Next == planned {
				return errors.New("the leader has not looked at the readers")
			}
			return nil
		})
		if _, err := s.stageOf("db", "previous"); err != nil {
			t.Errorf("the former value: %v", err)
		}
	})
}

// A restore left the policies behind, and nothing was rotated any more.
func TestRotationSurvivesARestore(t *testing.T) {
	t.Parallel()
	old := setUpGenerated(t)
	old.op(engine.Write, "sys/rotation/pause/secret/db", `{"paused": true}`)
	s := setUpCluster(t, "newcluster").unseal()
	if _, err := s.restore(old.archive(), false, old.init.Shares...); err != nil {
		t.Fatal(err)
	}
	if now := s.why("db"); now["policy"] != "app" || !strings.Contains(fmt.Sprint(now["notes"]), "paused") {
		t.Errorf("after the restore: %v", now)
	}
}

// The requester could move the end between the look of the approver and the approval.
func TestAnApprovalIsForWhatWasSeen(t *testing.T) {
	t.Parallel()
	s := setUpGenerated(t)
	s.op(engine.Write, "sys/rotation/exceptions/secret/db", `{"reason": "vendor", "expires": "`+s.node.clock.AddDate(0, 6, 0).Format(time.RFC3339)+`"}`)
	_, err := s.issueTo("second").as("", engine.Write, "sys/rotation/approve/secret/db", `{"reason": "vendor", "expires": "2090-01-01T00:00:00Z"}`)
	if !fault.Is(err, fault.Precondition) {
		t.Errorf("another end is approved: %v", err)
	}
}

// Only secrets under a policy were looked at.
func TestExpiryIsAnnouncedWithoutAPolicy(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	in := classed("first", conclavev1.Class_CLASS_PASSWORD)
	in.Metadata.Expires = timestamppb.New(s.node.clock.Add(40 * 24 * time.Hour))
	s.must(engine.Write, "secret/data/db", in)
	s.later(20 * 24 * time.Hour)
	defer s.runJobs()()
	testwait.Eventually(t, func() error {
		if !strings.Contains(s.journal(), "sys/secret/expiring") {
			return errors.New("there is no event")
		}
		return nil
	})
}
