// Package confirmation words the one result that seals, break-glass orders and drills share: which
// nodes have confirmed that a change is in effect.
package confirmation

import (
	"fmt"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// IsComplete reports whether all nodes have confirmed. Nil verifies nothing.
func IsComplete(c *conclavev1.NodeConfirmation) bool { return c != nil && len(c.Unconfirmed) == 0 }

// Summary returns a phrase such as "confirmed by all 3 nodes" or "not confirmed by n2, n3".
func Summary(c *conclavev1.NodeConfirmation) string {
	switch {
	case c == nil:
		return "not verified on the nodes"
	case len(c.Unconfirmed) > 0:
		var nodes []string
		for _, missing := range c.Unconfirmed {
			nodes = append(nodes, missing.Node)
		}
		return "not confirmed by " + strings.Join(nodes, ", ")
	case len(c.Confirmed) == 1:
		return "confirmed by " + c.Confirmed[0]
	}
	return fmt.Sprintf("confirmed by all %d nodes", len(c.Confirmed))
}

// Warnings tells the operator what to do about the nodes that have not confirmed. It is empty if
// all have.
func Warnings(c *conclavev1.NodeConfirmation) (all []string) {
	if c == nil {
		return []string{"Not verified: whether every node has applied the change. A partitioned node may still serve secrets; stop its process."}
	}
	for _, missing := range c.Unconfirmed {
		all = append(all, Warning(missing))
	}
	return all
}

// Warning tells the operator what to do about one node.
func Warning(missing *conclavev1.NodeConfirmation_Missing) string {
	return fmt.Sprintf("The node %s has not confirmed, because %s. If it is running, it may still serve secrets; stop its process.", missing.Node, missing.Reason)
}
