package access

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

const requirementsPath = "sys/approval-requirements"

func approvalRequire() *cobra.Command {
	var ttl cli.Duration
	var protect bool
	in := new(conclavev1.ApprovalRequirement)
	c := &cobra.Command{
		Use: "require PATH", Short: "Require approval for a secret, a directory or a mount", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Long: `Require approval for a secret, a directory or a mount, whichever policy grants
access. Such a secret cannot be shared, watched, synced or delivered to a
program, so this fails if a service with a token or another identity needs it.
Changing or lifting the requirement needs the same approval.

With --protect, overwriting, deleting and destroying need approval too. With that
flag, omitted settings keep their values; without it, they get their defaults.`,
		Example: `  conclave approval require secret/prod/root --approver group:security
  conclave approval require root-ca --approver bob,carol,dave --approvals 2`,
		RunE: func(c *cobra.Command, args []string) error {
			path := cli.TrimSlash(args[0])
			what := "read"
			if protect {
				what = "read, change and deletion"
			}
			if in.TtlSeconds = ttl.Seconds(); c.Flags().Changed("protect") {
				in.Protect = &protect
				if err := keepSettings(c, path, in); err != nil {
					return err
				}
			}
			if len(in.Approvers) == 0 {
				return cli.Usagef("specify who can approve with --approver")
			}
			if err := cli.Confirm(c, "Every %s of %s will need approval, and so will undoing this.", what, cli.Printable(path)); err != nil {
				return err
			}
			r, err := cli.CallRoute(c, "write", requirementsPath+"/"+path, in, new(conclavev1.ApprovalRequirement))
			if err != nil {
				return err
			}
			text := fmt.Sprintf("%s requires approval by %d of %s.", r.Path, r.Approvals, strings.Join(r.Approvers, ", "))
			if r.GetProtect() {
				text += " So do changes and deletions."
			}
			return cli.ShowMessage(c, r, printableLines(text))
		},
	}
	c.Flags().StringSliceVar(&in.Approvers, "approver", nil, "`names` of the people who can approve, or group:NAME")
	cli.NamesPeople(c, "approver")
	c.Flags().Uint32Var(&in.Approvals, "approvals", 1, "`number` of people who must approve")
	c.Flags().Var(&ttl, "ttl", "time to approve and run a request, at most 30d (default 1d)")
	c.Flags().StringSliceVar(&in.RotatorWebhooks, "rotator-webhook", nil, "`names` of the rotator webhooks that may receive the values")
	c.Flags().BoolVar(&protect, "protect", false, "also require approval for changes and deletions; --protect=false ends that")
	return cli.WithYes(c)
}

// keepSettings fills in the omitted flags from the existing requirement, if there is one.
func keepSettings(c *cobra.Command, path string, in *conclavev1.ApprovalRequirement) error {
	stored, err := cli.CallRoute(c, "read", requirementsPath+"/"+path, nil, new(conclavev1.ApprovalRequirement))
	if errors.Is(err, client.ErrNotFound) {
		return nil
	}
	if len(in.Approvers) == 0 {
		in.Approvers = stored.Approvers
	}
	if !c.Flags().Changed("approvals") {
		in.Approvals = stored.Approvals
	}
	in.TtlSeconds = cmp.Or(in.TtlSeconds, stored.TtlSeconds)
	return err
}

func approvalLift() *cobra.Command {
	return &cobra.Command{
		Use: "lift PATH", Short: "Lift a requirement, with its own approval", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Example: `  conclave approval lift secret/prod/root --request-approval "account is closed"`,
		RunE: func(c *cobra.Command, args []string) error {
			path := cli.TrimSlash(args[0])
			if _, err := cli.CallRoute(c, "delete", requirementsPath+"/"+path, nil, new(conclavev1.Nothing)); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"path": path}, cli.Linef("Lifted the requirement of %s.", cli.Printable(path)))
		},
	}
}

func approvalRequirements() *cobra.Command {
	return &cobra.Command{
		Use: "requirements", Short: "List the secrets, directories and mounts that require approval", Args: cli.Positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			all, err := cli.CallRoute(c, "read", requirementsPath, nil, new(conclavev1.ApprovalRequirements))
			if err != nil {
				return err
			}
			if len(all.Requirements) == 0 {
				return cli.ShowMessage(c, all, cli.Line("No requirements found. Policies can still have control groups."))
			}
			text := cli.NewTable("PATH", "APPROVALS", "APPROVERS", "TTL", "ROTATOR WEBHOOKS", "PROTECTED")
			for _, r := range all.Requirements {
				ttl := span.String(time.Duration(r.TtlSeconds) * time.Second)
				approvers, protected := strings.Join(r.Approvers, ", "), ""
				if r.AlsoNeeds != nil {
					approvers += "; and " + r.GetAlsoNeeds()
				}
				if r.GetProtect() {
					protected = "yes"
				}
				text.Add(r.Path, fmt.Sprint(r.Approvals), approvers, ttl, strings.Join(r.RotatorWebhooks, ", "), protected)
			}
			return cli.ShowMessage(c, all, text)
		},
	}
}
