package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/alarmid"
)

// movedNode waits for the approval of its move. No leader admits it, so it needs the shares itself.
type movedNode struct {
	address             string
	client              *client.Client
	progress, threshold uint32
}

func (n *movedNode) isApproved() bool { return n.progress >= n.threshold }

// findMovedNodes asks each configured address. The caller closes the clients.
func findMovedNodes(c *cobra.Command, config client.Config) []*movedNode {
	found := make([]*movedNode, len(config.Addresses))
	var asking sync.WaitGroup
	for i, address := range config.Addresses {
		asking.Go(func() { found[i] = askIfMoved(c, config, address) })
	}
	asking.Wait()
	return slices.DeleteFunc(found, func(n *movedNode) bool { return n == nil })
}

// askIfMoved also returns nil for a node that is down.
func askIfMoved(c *cobra.Command, config client.Config, address string) *movedNode {
	config.Addresses, config.FailFast = []string{address}, true
	node, err := client.New(config)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context(), nodeTimeout)
	defer cancel()
	status, _ := node.Sys().Status(ctx, new(conclavev1.StatusRequest))
	if !status.GetSealed() || !alarmid.Has(status, alarmid.Move) {
		_ = node.Close()
		return nil
	}
	return &movedNode{address: address, client: node, progress: status.Progress, threshold: status.Threshold}
}

// unsealMoved submits each share to all moved nodes, and waits until they are unsealed.
func (u *unsealing) unsealMoved(c *cobra.Command, moved []*movedNode) error {
	for _, n := range moved {
		defer n.client.Close()
		fmt.Fprintf(c.ErrOrStderr(), "The node at %s has moved. The key shares approve its new address.\n", n.address)
	}
	waiting := slices.DeleteFunc(slices.Clone(moved), (*movedNode).isApproved)
	if u.reset {
		if err := submitToAll(c, waiting, &conclavev1.UnsealRequest{Reset_: true}); err != nil {
			return err
		}
	}
	for len(waiting) > 0 {
		last := slices.MinFunc(waiting, func(a, b *movedNode) int { return cmp.Compare(a.progress, b.progress) })
		u.Given, u.Needed = last.progress, last.threshold
		if err := u.nextForMoved(c, waiting); err != nil {
			return err
		}
		if last.progress > u.Given && !last.isApproved() {
			u.Accepted(c, true, last.progress, last.threshold)
		}
		waiting = slices.DeleteFunc(waiting, (*movedNode).isApproved)
	}
	return awaitMovedNodes(c, moved)
}

// nextForMoved takes one share, or for Enter alone, reads the progress that others have made.
func (u *unsealing) nextForMoved(c *cobra.Command, waiting []*movedNode) error {
	share, err := u.Read(c)
	if err != nil {
		return err
	}
	if share != nil {
		defer share.Wipe()
		return submitToAll(c, waiting, &conclavev1.UnsealRequest{Share: share.Expose()})
	}
	for _, n := range waiting {
		status, err := n.client.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
		if err != nil {
			return err
		}
		n.note(status.Sealed, status.Progress)
	}
	return nil
}

func (n *movedNode) note(sealed bool, progress uint32) {
	n.progress = progress
	if !sealed {
		n.progress = n.threshold
	}
}

// submitToAll is concurrent, because the last share waits for a quorum of the moved nodes.
func submitToAll(c *cobra.Command, nodes []*movedNode, in *conclavev1.UnsealRequest) error {
	cli.Spinner.Start("waiting for the moved nodes")
	failures := make([]error, len(nodes))
	var submitting sync.WaitGroup
	for i, n := range nodes {
		submitting.Go(func() {
			r, err := n.client.Sys().Unseal(c.Context(), in)
			failures[i] = err
			if err == nil {
				n.note(r.Sealed, r.Progress)
			}
		})
	}
	submitting.Wait()
	for i, err := range failures {
		if errors.Is(err, client.ErrInvalid) {
			fmt.Fprintf(c.ErrOrStderr(), "Share rejected at %s: %v\n", nodes[i].address, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", nodes[i].address, err)
		}
	}
	return nil
}

// movePatience covers the announcements of the moved nodes and an election.
const movePatience = 30 * time.Second

func awaitMovedNodes(c *cobra.Command, moved []*movedNode) error {
	cli.Spinner.Start("waiting for the moved nodes")
	limit, _ := c.Flags().GetDuration("timeout")
	end := time.Now().Add(max(limit, movePatience))
	for _, n := range moved {
		for ; ; time.Sleep(100 * time.Millisecond) {
			if status, err := n.client.Sys().Status(c.Context(), new(conclavev1.StatusRequest)); err == nil && !status.Sealed {
				break
			}
			if time.Now().After(end) {
				return fmt.Errorf("the node at %s has accepted the key shares, but is still sealed. It needs a quorum: start the stopped nodes, "+
					"and run `conclave operator unseal` with all moved nodes in CONCLAVE_ADDR", n.address)
			}
		}
	}
	return nil
}
