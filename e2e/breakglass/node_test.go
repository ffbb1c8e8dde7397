//go:build accept && linux

package breakglass

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func (s *site) awaitAlarm(text string, raised bool) {
	s.Helper()
	testwait.Eventually(s.T, func() error {
		status, err := s.operator.Sys().Status(s.Context(), new(conclavev1.StatusRequest))
		if err == nil && strings.Contains(strings.Join(status.Alarms, "\n"), text) != raised {
			err = fmt.Errorf("the alarms are %q", status.Alarms)
		}
		return err
	})
}

func TestCompromisedNode(t *testing.T) {
	t.Parallel()
	s := newSite(t, harness.Options{Build: harness.Build{Instrumented: true}}).withApprovers().withCI()
	secrets, leader := testsize.Rounds(5000, 100), s.Leader()
	bad := s.Others(leader)[0]
	s.each(secrets-1, func(i int) error { return s.put(fmt.Sprint("app/", i)) })
	root := client.Config{Token: s.RootToken} // which outlives the authority
	s.operator = s.connect(root, leader)
	s.orders = s.operator.BreakGlass()
	batch := func() client.Config {
		return client.Config{Token: s.call("write", "auth/token/create", fields{"type": "batch", "policies": "ci"})["client_token"].(string)}
	}
	keys := func() []any {
		return []any{s.call("read", "sys/key-status", nil)["term"], s.call("read", "sys/ca", nil)["serial"], s.revisions()["core/gossip"]}
	}
	forgeable, before, user := batch(), keys(), s.connect(root)
	work := load.Start(4, func(ctx context.Context, worker, i int) error {
		_, err := user.Call(ctx, "write", fmt.Sprint("cubbyhole/", worker), fields{"n": i})
		if err == nil {
			_, err = user.KV("").Get(ctx, "ci/0")
		}
		return err
	})
	defer work.Stop()

	said := s.propose("node="+bad.ID, order.Revoke, order.Rotate)
	s.approve(said)
	s.servesNothing(bad)
	s.refuses(forgeable)
	counts := func(authority, rootKey string) string {
		return fmt.Sprintf("1 node done, 1 key-term done, 1 authority %s, 1 root-key %s, %d secret done", authority, rootKey, secrets)
	}
	s.await(said.Id, order.Running, counts(order.Waiting, order.Waiting))
	for i, after := range keys() {
		if after == before[i] {
			t.Errorf("of key term, authority and gossip key, number %d is as before", i+1)
		}
	}
	s.hasVersion("ci/0", 2)
	_, err := s.connect(batch()).KV("").Get(t.Context(), "ci/0")
	s.ok(err)
	bad.Kill()
	bad.Start()
	s.servesNothing(bad)
	bad.Kill()

	s.awaitAlarm("compromised node "+bad.ID, true)
	s.rekey()
	s.await(said.Id, order.Running, counts(order.Waiting, order.Done))
	testwait.Eventually(t, func() error {
		nodes, old := s.call("read", "sys/ca", nil)["former"].(fields)["nodes"].([]any), s.call("read", "sys/key-status", nil)["records_outdated"]
		if len(nodes) > 0 || old != 0.0 {
			return fmt.Errorf("%v have old certificates, and %v records an old key", nodes, old)
		}
		return nil
	})
	s.call("write", "sys/ca/finish", nil)
	s.await(said.Id, order.Done, counts(order.Done, order.Done))
	s.awaitAlarm("compromised node", false)
	work.Stop()
	for _, err := range work.Failures() {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("a request has failed: %v", err)
		}
	}
	harness.Report(t, "the node is out at once, all keys change without a failed request, and the order alarms until the rekey",
		"the node serves nothing, also after a restart; key term, gossip key, authority, root key and %d secrets changed under %d writes and reads, none failed", secrets, work.Done())
}

func (s *site) servesNothing(n *harness.Node) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), time.Duration(testsize.Rounds(10, 1))*time.Second)
	defer cancel()
	if _, err := s.Client(n).KV("").Get(ctx, "ci/0"); err == nil {
		s.Errorf("%s serves a secret", n.ID)
	}
}

func (s *site) rekey() {
	out := filepath.Join(s.Dir, "new-shares")
	s.Cluster.Run("", "operator", "rekey", "start", "--shares", "3", "--threshold", "2")
	s.Cluster.Run(strings.Join(s.Shares[:3], "\n")+"\n", "operator", "share", "submit", "rekey", "--out", out)
	s.shell("cat new-shares/share-[12] | conclave operator rekey verify")
}
