//go:build linux

package clienttest_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestAuditSearchAsksEveryNode(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	var nodes []*client.Client
	for _, address := range cluster.Config.Addresses {
		config := cluster.Config
		config.Addresses = []string{address}
		nodes = append(nodes, clienttest.Connect(t, config))
	}
	for _, i := range []int{2, 0, 1} {
		if _, err := nodes[i].KV("secret").Get(t.Context(), "app/none"); err == nil {
			t.Fatal("there is a secret")
		}
	}
	search := func() (asked, missing []string, err error) {
		found, err := nodes[0].SearchAudit(t.Context(), client.AuditQuery{Path: "secret/app"})
		for _, e := range found.GetEntries() {
			asked = append(asked, e.Node)
		}
		for _, gap := range found.GetGaps() {
			missing = append(missing, gap.Node)
		}
		return asked, missing, err
	}
	all, missing, err := search()
	if err != nil || len(all) != 3 || missing != nil || !(all[1] < all[2] && all[2] < all[0]) {
		t.Fatalf("calls at %q, none of %q: %v", all, missing, err)
	}
	cluster.StopNode(2)
	testwait.Eventually(t, func() error {
		if rest, missing, err := search(); !slices.Equal(rest, all[1:]) || !slices.Equal(missing, all[:1]) {
			return fmt.Errorf("calls at %q, none of %q: %v", rest, missing, err)
		}
		return nil
	})
}
