//go:build accept && linux

// Package verdicts proves that commands print the resulting state: which nodes have confirmed a
// change, and what a key share is good for.
package verdicts

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// split is a cluster with the voters n1 and n2 in one datacenter, and the voter n3 and the replica
// n4 in another. Its operator reaches all nodes, also during a partition.
type split struct {
	*harness.Cluster
	t                  *testing.T
	network            *wan.Network
	main, edge, office *wan.Site
}

func newSplit(t *testing.T) *split {
	if err := wan.Available(); err != nil {
		t.Skip(err)
	}
	network, err := wan.New("main", "edge", "office")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = network.Close() })
	s := &split{t: t, network: network, main: network.Sites[0], edge: network.Sites[1], office: network.Sites[2]}
	s.Cluster = harness.Start(t, harness.Options{Places: []harness.Place{{Site: s.main}, {Site: s.main}, {Site: s.edge}, {Site: s.edge, Replica: true}}})
	return s
}

// partition returns when only n1 and n2 have a leader.
func (s *split) partition() {
	s.network.Cut(s.main, s.edge)
	testwait.Eventually(s.t, func() error {
		for _, n := range s.Nodes {
			status, _, err := n.Get("/readyz")
			if ready := status == http.StatusOK; err != nil || ready != (n.Site == s.main) {
				return fmt.Errorf("%s has the status %d: %v", n.ID, status, err)
			}
		}
		return nil
	})
}

// prints fails the test unless a command succeeds and its output matches all patterns.
func (s *split) prints(command string, patterns ...string) string {
	s.t.Helper()
	out, err := s.Try("", strings.Fields(command)...)
	if err == nil {
		err = matchAll(out, patterns...)
	}
	if err != nil {
		s.t.Errorf("%s: %v", command, err)
	}
	return out
}

// failsWith is prints for a command that exits with code 2.
func (s *split) failsWith(command string, patterns ...string) string {
	s.t.Helper()
	out, exit := s.Try("", strings.Fields(command)...)
	if err := cmp.Or(matchAll(fmt.Sprint(exit), "exit status 2"), matchAll(out, patterns...)); err != nil {
		s.t.Errorf("%s: %v", command, err)
	}
	return out
}

func matchAll(text string, patterns ...string) error {
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			return fmt.Errorf("no match for %q in:\n%s", pattern, text)
		}
	}
	return nil
}

// checkConfirmation compares the confirmation in a command's JSON with the partition.
func (s *split) checkConfirmation(out string) {
	s.t.Helper()
	var result struct {
		Confirmation struct {
			Confirmed   []string
			Unconfirmed []struct{ Node, Reason string }
		}
	}
	err := json.Unmarshal([]byte(out), &result)
	var unconfirmed []string
	for _, missing := range result.Confirmation.Unconfirmed {
		unconfirmed = append(unconfirmed, missing.Node)
	}
	if err != nil || !slices.Equal(result.Confirmation.Confirmed, []string{"n1", "n2"}) || !slices.Equal(unconfirmed, []string{"n3", "n4"}) {
		s.t.Errorf("the confirmation differs from the partition: %v\n%s", err, out)
	}
}

var namesEdge = []string{"not confirmed by n3, n4", "n3 has not confirmed.*stop its process", "n4 has not confirmed.*stop its process"}

// The commands printed a fixed sentence when the leader had committed.
func TestSealsNameUnconfirmedNodes(t *testing.T) {
	t.Parallel()
	s := newSplit(t)
	s.Run("", "namespace", "create", "team")
	s.Run("", "namespace", "shares", "team", "--out", filepath.Join(s.Dir, "team"))
	s.partition()
	s.failsWith("namespace seal team --yes", namesEdge...)

	s.network.Cut(s.main, s.office)
	_, err := s.TryIn(s.office, "", "operator", "seal", "--yes", "--timeout", "3s")
	if err := matchAll(fmt.Sprint(err), "exit status 2", "stop (its process|the processes)"); err != nil {
		t.Errorf("without a leader: %v", err)
	}

	s.failsWith("operator seal --yes", append(namesEdge, "possibly not every node")...)
	s.checkConfirmation(s.failsWith("operator seal --yes -o json"))
	s.network.Heal()
	testwait.Eventually(t, func() error {
		out, err := s.Try("", "operator", "seal", "--yes")
		return cmp.Or(err, matchAll(out, "The cluster is already sealed", "confirmed by all 4 nodes"))
	})
}

// An order was done when the leader had no work left, and a drill waited for each request to a node
// without a leader.
func TestOrdersAndDrillsNameUnconfirmedNodes(t *testing.T) {
	t.Parallel()
	s := newSplit(t)
	for _, name := range []string{"alice", "bob"} {
		dir := filepath.Join(s.Dir, name)
		s.Run("", "operator", "cert", "issue", name, "--operator", "--out", dir)
		s.Run("", "login", "--context", name, "--cert", filepath.Join(dir, "client.crt"), "--key", filepath.Join(dir, "client.key"))
	}
	s.Run("", "breakglass", "setup", "--approvers", "alice,bob", "--threshold", "2")
	s.Run("", "kv", "put", "secret/db", "password=one")
	const order = "--context alice breakglass order path=secret/db --do disable --emergency --reason test --yes --incident "
	s.prints(order+"BEFORE", "confirmed by all 4 nodes")
	s.prints("breakglass status BEFORE --wait", "State +done", "confirmed by all 4 nodes")

	s.partition()
	s.prints(order+"DURING", namesEdge...)
	s.failsWith("breakglass status DURING --wait", append(namesEdge, "State +done")...)
	s.checkConfirmation(s.prints("breakglass status DURING -o json"))
	s.prints("breakglass timeline DURING", "done .*not confirmed by n3, n4")
	s.prints("breakglass list", "DURING .*not confirmed by n3, n4", "BEFORE .*in force +disable")

	// A single wait for this timeout would exceed the limit of TryIn.
	report, err := s.TryIn(s.office, "", "breakglass", "drill", "--out", t.TempDir(), "--timeout", "1h")
	if err := matchAll(fmt.Sprint(report, err), "exit status 2", "Cut-off on n3 +FAIL +The node n3 has not confirmed", "Cut-off on n4 +FAIL", "Audit +FAIL +not verified on n3, n4", "Recovery +pass"); err != nil {
		t.Error(err)
	}

	s.network.Heal()
	testwait.Eventually(t, func() error {
		out, err := s.Try("", "breakglass", "status", "DURING", "--wait")
		return matchAll(fmt.Sprint(out, err), "confirmed by all 4 nodes", "<nil>$")
	})
}
