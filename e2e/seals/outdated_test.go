//go:build accept && linux

package seals

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// A machine that was restored to a release without the cluster's storage format won an election,
// was unsealed, and served a secret that an order had disabled "on all 3 nodes". Until then,
// nothing explained why it was sealed.
func TestNodesRestoredToTheReleaseServeNothing(t *testing.T) {
	t.Parallel()
	t.Run("auto-unseal", func(t *testing.T) { testRestoredNodes(t, true) })
	t.Run("shares", func(t *testing.T) {
		testsize.FullOnly(t, "it waits for several elections")
		testRestoredNodes(t, false)
	})
}

func testRestoredNodes(t *testing.T, hasSeal bool) {
	t.Parallel()
	seals := map[string]string{}
	if hasSeal {
		seals["local"] = keyFile(t, "local")
	}
	c := startWith(t, harness.Options{}, seals)
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	unsealAt := func(n *harness.Node) {
		c.CommandEnv = []string{"CONCLAVE_ADDR=" + n.API()}
		c.eventually(func() error {
			if !hasSeal {
				_ = c.TryUnseal() // it reports the outdated nodes as still sealed
			}
			return c.readAt(n, 0)
		})
	}

	c.restoreToRelease(n1, n3)
	c.says("operator status", "n1 is outdated")
	c.killAll()
	c.electFirst(n1, n3)
	if !hasSeal {
		c.says("operator status", "n1 is outdated")
	}
	unsealAt(n3)
	c.expectSilenced(n3, n1)
	n2.Start()
	n2.AwaitReady()

	c.restoreToRelease(n2, n3)
	c.expectSilenced(n3, n1, n2)
	c.killAll()
	n1.Start()
	n2.Start()
	unsealAt(n1) // a quorum of the release serves until a current voter reaches it
	n3.Start()
	unsealAt(n3)
	c.eventually(func() error { return cmp.Or(c.checkSilent(n1), c.checkSilent(n2)) }) // after the bound of stale reads
	c.expectSilenced(n3, n1, n2)

	for _, n := range c.Others(n3) {
		c.Run("", "operator", "restart-grant", "--data-dir", n.Dir)
		n.Stop()
		n.Use(harness.Build{})
		n.Start()
		n.AwaitReady()
	}
	for _, n := range c.Nodes {
		if strings.Contains(string(c.read(n.Log)), "divergence") {
			t.Errorf("%s has reported a divergence", n.ID)
		}
	}
}

// restoreToRelease restarts a node as a stand-in for a release with the previous storage format,
// and returns when it has caught up. Commands go to the current node afterward.
func (c *cluster) restoreToRelease(n, current *harness.Node) {
	c.CommandEnv = []string{"CONCLAVE_ADDR=" + current.API()}
	n.Use(harness.Build{Instrumented: true})
	n.Stop()
	const previous = member.NewestFormat - 1
	n.Env = []string{fmt.Sprint("CONCLAVE_FORMAT=", previous)}
	identity := filepath.Join(n.Dir, "node.json") // a restored disk has missed the adoption of the format
	c.write(identity, regexp.MustCompile(`"format": \d+`).ReplaceAll(c.read(identity), fmt.Appendf(nil, `"format": %d`, previous)))
	n.Start()
	c.eventually(func() error { return c.readAt(current, 0) })
	c.awaitSameLog(n, current)
}

func (c *cluster) awaitSameLog(nodes ...*harness.Node) {
	c.eventually(func() error {
		var applied []uint64
		for _, n := range nodes {
			applied = append(applied, binary.BigEndian.Uint64(c.read(filepath.Join(n.Dir, "raft", "applied"))))
		}
		if slices.Min(applied) != slices.Max(applied) {
			return fmt.Errorf("the nodes have applied %v", applied)
		}
		return nil
	})
}

// electFirst starts two stopped nodes, so that the first one wins. The other one waits half an
// election timeout before it stands, so they restart if it has won nevertheless.
func (c *cluster) electFirst(first, other *harness.Node) {
	wins := func(n *harness.Node) int { return strings.Count(string(c.read(n.Log)), `"elected"`) }
	before := wins(first)
	c.eventually(func() error {
		total := before + wins(other)
		first.Start()
		other.Start()
		c.eventually(func() error {
			if wins(first)+wins(other) == total {
				return errors.New("there is no leader")
			}
			return nil
		})
		if wins(first) > before {
			return nil
		}
		c.awaitSameLog(first, other)
		c.killAll()
		return errors.New(other.ID + " has won")
	})
}

func (c *cluster) readAt(n *harness.Node, stale time.Duration) error {
	k := c.PinnedClient(n)
	defer k.Close()
	ctx, cancel := context.WithTimeout(client.WithStale(c.t.Context(), stale), time.Second)
	defer cancel()
	_, err := k.KV("").Get(ctx, "canary")
	return err
}

func (c *cluster) checkSilent(n *harness.Node) error {
	if c.readAt(n, 5*time.Second) == nil || c.readAt(n, 0) == nil {
		return errors.New(n.ID + " is outdated, and returns a secret")
	}
	return nil
}

// expectSilenced requires that writes continue, and that only sealed outdated nodes confirm them.
func (c *cluster) expectSilenced(current *harness.Node, outdated ...*harness.Node) {
	k := c.PinnedClient(current)
	for _, n := range slices.Repeat(outdated, testsize.Rounds(5, 1)) {
		_, err := k.KV("").Put(c.t.Context(), "other", client.Bytes([]byte("x")))
		s, statusErr := k.Sys().Status(c.t.Context(), &conclavev1.StatusRequest{Confirm: true})
		own, ownErr := c.status(n)
		if err := errors.Join(err, statusErr, ownErr, c.checkSilent(n)); err != nil {
			c.t.Fatal(err)
		}
		if !own.Sealed && slices.Contains(s.Confirmation.Confirmed, n.ID) {
			c.t.Errorf("%s is outdated and unsealed, but counts as confirmed", n.ID)
		}
	}
}
