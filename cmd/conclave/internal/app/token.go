package app

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
)

func tokenCommand() *cobra.Command {
	return cli.Group("token", "Manage service tokens, with which servers and CI jobs read variables", serviceTokenCreate(), allTokensCommand(), serviceTokenRevoke())
}

func serviceTokenCreate() *cobra.Command {
	in := new(conclavev1.CreateServiceTokenRequest)
	var ttl cli.Duration
	c := &cobra.Command{
		Use: "create --name LABEL", Short: "Create a service token",
		Long: `Create a service token, which reads one environment of one service. It includes
the addresses and CA of the cluster and its follower, and is shown only once.

Store it in the platform's variable CONCLAVE_SERVICE. Start a long-running
program with "conclave run --group NAME -- COMMAND", and a job with
"conclave run --on-change ignore -- COMMAND". If the platform issues OIDC
tokens, you can do without a stored secret; see
"conclave app identity add --help".`,
		Example: "  conclave env token create --env prod --name hosting",
	}
	c.Flags().StringVar(&in.Name, "name", "", "`label` that says what the token is for")
	c.Flags().Var(&ttl, "ttl", "how long the token is valid (default 90d, at most 366d)")
	c.Flags().StringSliceVar(&in.Addresses, "addr", nil, "where the service reaches the cluster, as `host:port` (default: the cluster's address)")
	return withSelection(c, project.ToWrite, func(c *cobra.Command, app string) error {
		in.TtlSeconds = ttl.Seconds()
		if in.Name == "" {
			return cli.Usagef("say what the token is for with --name, such as --name hosting")
		}
		if c.Flags().Changed("ttl") && in.TtlSeconds == 0 {
			return cli.Usagef("--ttl must be above zero, such as --ttl 90d; a service token always expires")
		}
		t, err := cli.CallRoute(c, "write", app+"/tokens", in, new(conclavev1.ServiceToken))
		if err != nil {
			return err
		}
		if err := cli.ShowMessage(c, t, cli.Line(t.GetService())); err != nil {
			return err
		}
		c.PrintErrf("Set CONCLAVE_SERVICE to this token. It is shown only once, and expires at %s.\n", cli.FormatTime(t.Expires.AsTime()))
		return nil
	})
}

func tokenRow(t *conclavev1.ServiceToken) []string {
	return []string{t.Name, t.CreatedBy, lastUse(t), fmt.Sprint(len(t.Running)), cli.FormatNonZero(t.GetNotResponding()), cli.FormatTime(t.Expires.AsTime()), t.Id}
}

func lastUse(t *conclavev1.ServiceToken) string {
	switch {
	case t.LastUse != nil && t.Incomplete:
		return cli.FormatTime(t.LastUse.AsTime()) + " or later"
	case t.LastUse != nil:
		return cli.FormatTime(t.LastUse.AsTime())
	case t.Incomplete:
		return "not recorded"
	}
	return "none seen"
}

func serviceTokenRevoke() *cobra.Command {
	c := cli.WithYes(&cobra.Command{
		Use: "revoke TOKEN", Short: "Revoke a service token", Args: cli.Positional("TOKEN"),
		Long: `Revoke a service token by its label or ID.

Programs that run with it keep their values, but get no changes, lose their
short-lived credentials, and cannot start again. To replace a token, create the
next one and deploy it first.`,
		Example: "  conclave env token revoke hosting --env prod",
	})
	return withSelection(c, project.ToWrite, func(c *cobra.Command, app string) error { return revokeToken(c, app, c.Flags().Arg(0)) })
}

func revokeToken(c *cobra.Command, app, token string) error {
	if !isSegment(token) || strings.Contains(token, "cvs_") {
		return cli.Usagef("specify the label or the ID that `%s` shows, and not the token itself", scopeOf(app).Command("env token list"))
	}
	t, err := cli.CallRoute(c, "delete", app+"/tokens/"+token, &conclavev1.RemoveAppRequest{DryRun: true}, new(conclavev1.ServiceToken))
	if err != nil {
		return err
	}
	if err := cli.Confirm(c, "This revokes the token %s. Its last use: %s.%s", t.Name, lastUse(t), runningText(t)); err != nil {
		return err
	}
	if t, err = cli.CallRoute(c, "delete", app+"/tokens/"+t.Id, new(conclavev1.RemoveAppRequest), new(conclavev1.ServiceToken)); err != nil {
		return err
	}
	return cli.ShowMessage(c, t, cli.Advicef(c, "Revoked the token %s. If it has leaked, so have the values that it could read; see `%s`.%s", t.Name, scopeOf(app).Command("env leaked NAME"), runningText(t)))
}

func runningText(t *conclavev1.ServiceToken) string {
	if len(t.Running) == 0 {
		return ""
	}
	return fmt.Sprintf(" These programs keep their values, but get no changes and cannot start again: %.500s.", cli.Printable(strings.Join(t.Running, ", ")))
}
