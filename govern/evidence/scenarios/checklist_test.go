package scenarios_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/audit/sink/sinktest"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func stepNamed(list *conclavev1.Checklist, name string) *conclavev1.ChecklistStep {
	return list.Steps[slices.IndexFunc(list.Steps, func(s *conclavev1.ChecklistStep) bool { return s.Name == name })]
}

// awaitStep waits until a step of the checklist misses something. The empty text expects it done.
func (a actor) awaitStep(name, missing string) {
	a.Helper()
	testwait.Eventually(a.T, func() error {
		list, err := a.Checklist(a.Context())
		if err != nil {
			return err
		}
		if s := stepNamed(list, name); s.Done != (missing == "") || !strings.Contains(fmt.Sprint(s.Missing), missing) {
			return fmt.Errorf("want %q: %v", missing, s)
		}
		return nil
	})
}

func TestLostRecordsOutlastARestart(t *testing.T) {
	t.Parallel()
	c := &company{cluster: clienttest.Start(t, 3)}
	c.actor = actor{t, clienttest.Connect(t, c.cluster.Config)}
	c.keys = readInto(c.actor, "sys/audit-key", new(conclavev1.AuditKeys)).Keys
	c.write("sys/evidence/frameworks/all", `{"title": "Audit", "controls": [{"id": "1", "items": ["audit"]}]}`)
	r := sinktest.Start(t, "http")
	r.Rejects = "sys/audit/sink/added" // every node writes this event once
	c.write("sys/audit-sinks/siem", "%s", must(protojson.MarshalOptions{UseProtoNames: true}.Marshal(r.Settings)))
	awaitLosses := func() {
		testwait.Eventually(t, func() error {
			status, err := c.Call(t.Context(), "read", "sys/audit-sinks/siem", nil)
			if strings.Count(string(status), auditsink.Incomplete) != 3 {
				return fmt.Errorf("want losses on all nodes: %s, %v", status, err)
			}
			return nil
		})
	}
	awaitLosses()

	follower := c.follower()
	c.cluster.StopNode(follower)
	c.awaitStep("siem", fmt.Sprintf("n%d did not respond", follower+1))
	c.awaitStep("machine-identities", fmt.Sprintf("n%d was not checked: it did not respond", follower+1))
	c.restart(follower)
	awaitLosses()
	c.awaitStep("siem", fmt.Sprintf("n%d fails, lags or lacks records", follower+1))
	c.awaitPack(c.actor, []string{"audit: sys/audit-sinks/siem"}, nil)

	c.write("sys/audit-sinks/siem/acknowledge", `{}`)
	c.awaitPack(c.actor, nil, nil)
	c.awaitStep("siem", "")
}

func (c *company) follower() int {
	if must(c.Sys().Status(c.Context(), new(conclavev1.StatusRequest))).LeaderId == "n3" {
		return 1
	}
	return 2
}

func (c *company) restart(node int) {
	var running sync.WaitGroup
	c.Cleanup(running.Wait)
	running.Go(func() {
		if err := c.cluster.RunNode(c.Context(), node); err != nil {
			c.Error(err)
		}
	})
}

func TestOldPackDoesNotCompleteTheSignOff(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	p := s.person("alice").create("gdpr", day)
	s.person("bob").write("sys/evidence/packs/"+p.Id+"/sign-off", `{"sha256": %q}`, p.Sha256)
	root := s.WithToken(s.Init.RootToken) // the certificates expire
	step := func() *conclavev1.ChecklistStep {
		return stepNamed(root.Must(engine.Read, "sys/checklist", new(conclavev1.ChecklistRequest)).(*conclavev1.Checklist), "sign-off")
	}
	if got := step(); !got.Done || !strings.Contains(fmt.Sprint(got.Notes), "items are not met") {
		t.Errorf("with a new pack: %v", got)
	}
	s.Node.Clock = s.Node.Clock.Add(367 * day)
	if got := step(); got.Done {
		t.Errorf("a year later: %v", got)
	}
}

// CI reports a partial scan for each pull request.
func TestPartialScanChangesNoResult(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t)
		s.write("sys/mounts/old", `{"type": "kv"}`)
		s.write("sys/labels/old", `{"owner": "shop", "environment": "prod"}`)
		s.write("old/db", `{"k": "v"}`)
		s.write("sys/findings/sources/shop", `{"owner": "shop"}`)
		for i, want := range []string{evidencepack.NotMet, evidencepack.Met, evidencepack.Met} {
			s.write("sys/findings/report/shop", `{"kind": "git", "complete": %t}`, i == 1)
			stop := s.RunJobs("findings")
			<-time.After(time.Minute)
			stop()
			if got := s.create("gdpr", day).item("inventory"); got.Result != want {
				t.Errorf("after scan %d: %s, want %s; %v %v", i, got.Result, want, got.Violations, got.Gaps)
			}
		}
	})
}
