package access

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

type shareFlags struct {
	with string
	ttl  cli.Duration
}

// ShareCommand returns "conclave share".
func ShareCommand() *cobra.Command {
	s := shareFlags{ttl: cli.Duration(time.Hour)}
	c := &cobra.Command{
		Use:   "share [create|list|delete] [PATH]",
		Short: "Grant a colleague temporary read access to a secret",
		Long: `Grant a colleague temporary read access to the current version of a secret. They
use their own login, so you do not send them any secret.

The access expires automatically. It is revoked earlier if your token or
certificate expires or is revoked, as by "conclave logout", or if you lose read
access to the secret. The audit log records both of you for each read. You need
the update capability on sys/sharing/PATH.`,
		Example: `  conclave share create secret/app/db --with bob --ttl 1h
  conclave share list
  conclave share delete secret/app/db --with bob`,
		Args: cobra.MaximumNArgs(2),
		ValidArgsFunction: func(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 && cli.Verb(args[0]) != "" {
				args = args[1:]
			}
			return cli.CompletePath(c, args, typed)
		},
		RunE: s.run,
	}
	f := c.Flags()
	f.StringVar(&s.with, "with", "", "`name` of an entity, an auth method user or a client certificate")
	cli.NamesPeople(c, "with")
	f.Var(&s.ttl, "ttl", "duration of the access, at most 30d")
	f.Lookup("ttl").DefValue = "1h"
	return c
}

// cutVerb returns create, list or delete, and the path. With --with, a single argument is a path.
func (s *shareFlags) cutVerb(c *cobra.Command, args []string) (verb, path string, err error) {
	if len(args) == 0 || len(args) == 1 && s.with != "" {
		return "create", strings.Join(args, ""), nil
	}
	switch verb, path = cli.Verb(args[0]), strings.Join(args[1:], ""); {
	case verb == "list" || verb == "show":
		return "list", path, nil
	case verb == "delete" || args[0] == "revoke":
		return "delete", path, nil
	case verb == "create":
		return verb, path, nil
	}
	return "create", args[0], cli.Positional("PATH")(c, args)
}

func (s *shareFlags) run(c *cobra.Command, args []string) error {
	verb, path, err := s.cutVerb(c, args)
	switch {
	case err != nil:
		return cli.Usagef("%v", err)
	case verb != "create" && c.Flags().Changed("ttl"):
		return cli.Usagef("--ttl applies only to `conclave share create`")
	case verb == "list" && c.Flags().Changed("with"):
		return cli.Usagef("`conclave share list` shows all recipients; omit --with")
	case verb != "list" && (path == "" || s.with == ""):
		return cli.Usagef("specify a secret and a recipient: conclave share create secret/app/db --with bob")
	case time.Duration(s.ttl) < time.Second:
		return cli.Usagef("--ttl must be at least 1s; use `conclave share delete` to revoke access")
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	switch verb {
	case "list":
		return listShares(c, cluster, path)
	case "delete":
		if _, err := cluster.Unshare(c.Context(), path, s.with); err != nil {
			return err
		}
		return cli.Show(c, struct{}{}, cli.Linef("%s is no longer shared with %s.", cli.Printable(path), cli.Printable(s.with)))
	}
	share, _, err := cluster.Share(c.Context(), path, s.with, time.Duration(s.ttl))
	if err != nil {
		return err
	}
	get := "conclave kv get "
	if config, _ := cli.Config(c); config.Namespace != "" {
		get += "--namespace " + advice.Quote(config.Namespace) + " "
	}
	return cli.ShowMessage(c, share, cli.Line(fmt.Sprintf("%s can read %s until %s. They can run this with their own login:\n\n  %s",
		cli.Printable(share.With), cli.Printable(share.Path), cli.FormatTime(share.Expires.AsTime()), get+advice.Quote(share.Path))))
}

func listShares(c *cobra.Command, cluster *client.Client, path string) error {
	all, err := cluster.Shares(c.Context(), cli.TrimSlash(path))
	if err != nil {
		return err
	}
	t := cli.NewTable("PATH", "WITH", "BY", "EXPIRES")
	for _, s := range all {
		t.Add(s.Path, s.With, s.By, cli.FormatTime(s.Expires.AsTime()))
	}
	return cli.ShowMessage(c, &conclavev1.SharedSecrets{Shares: all}, t.Or(cli.Line("No shared secrets found.")))
}
