package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

const approvalFlag = "request-approval"

// unattended are the commands that keep delivering secrets, which no approval covers.
var unattended = []string{"conclave agent", "conclave run", "conclave kubernetes"}

// applyApproval makes the requests of a command take part in approvals, if its flag asks for that.
func applyApproval(c *cobra.Command) error {
	switch reason, _ := c.Flags().GetString(approvalFlag); {
	case !c.Flags().Changed(approvalFlag):
	case strings.TrimSpace(reason) == "" || strings.HasPrefix(reason, "-"):
		return Usagef("--%s requires a reason, which the approvers will read", approvalFlag)
	case slices.ContainsFunc(unattended, func(command string) bool { return strings.HasPrefix(c.CommandPath(), command) }):
		return Usagef("%s cannot use an approval, which covers a single read; use `conclave kv get`", c.CommandPath())
	default:
		c.SetContext(client.WithApproval(c.Context(), reason))
	}
	return nil
}
