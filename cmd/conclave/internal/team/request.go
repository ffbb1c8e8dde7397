package team

import (
	"cmp"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func requestCommand() *cobra.Command {
	in, ttl := new(conclavev1.TeamRoleRequest), cli.Duration(time.Hour)
	c := &cobra.Command{
		Use: "request TEAM", Short: "Ask the admins of an environment for a temporary role", Args: cli.Positional("TEAM"),
		Long: `Ask the admins of an environment for a temporary role. You must be a member of
the team. The role starts when an admin approves the request, in the console or
with "conclave approval approve". The request expires after a day.`,
		Example: "  conclave team request web --role viewer --env prod --ttl 2h --reason INC-7",
		RunE: onTeam(func(c *cobra.Command, path string, args []string) error {
			in.TtlSeconds = ttl.Seconds()
			if in.Environment == "" || in.Reason == "" {
				return cli.Usagef("specify --env and --reason")
			}
			r, err := cli.CallRoute(c, "write", path+"/requests", in, new(conclavev1.ApprovalRequest))
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, cli.Linef("Asked the admins of %s (%s): %s", args[0], in.Environment, cmp.Or(r.GetUrl(), "conclave approval approve "+advice.Quote(r.Id))))
		}),
	}
	c.Flags().StringVar(&in.Role, "role", "viewer", "`role`: viewer or developer")
	c.Flags().StringVar(&in.Environment, "env", "", "`environment` of the role")
	c.Flags().StringVar(&in.Service, "service", "", "limit the role to the service with this `name`")
	c.Flags().Var(&ttl, "ttl", "`duration` of the role, at most 24h")
	c.Flags().StringVar(&in.Reason, "reason", "", "`text` for the admins and the audit log")
	return c
}
