// Package team has "conclave team" and "conclave access offboard".
package team

import (
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// Command returns "conclave team".
func Command() *cobra.Command {
	return cli.Group("team", "Manage teams and their members", createCommand(), listCommand(), showCommand(), activityCommand(), addCommand(), requestCommand(), removeCommand(), deleteCommand(),
		cli.Group("env", "Add and remove a team's environments", addEnvironmentCommand(), removeEnvironmentCommand()))
}

// onTeam passes the API path of the team in the first argument. A slash would select another route,
// and an empty --env or --service all of them.
func onTeam(run func(c *cobra.Command, path string, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		if args[0] == "" || strings.Contains(args[0], "/") {
			return cli.Usagef("specify the name of a team, without a slash")
		}
		if named, err := c.Flags().GetStringSlice("env"); err == nil && c.Flags().Changed("env") && len(named) == 0 {
			return cli.Usagef("--env requires an environment, such as dev")
		}
		if service, _ := c.Flags().GetString("service"); c.Flags().Changed("service") && service == "" {
			return cli.Usagef("--service requires the name of a service")
		}
		return run(c, "sys/teams/"+args[0], args)
	}
}

func createCommand() *cobra.Command {
	in, shortLived := new(conclavev1.WriteTeamRequest), false
	c := &cobra.Command{
		Use: "create TEAM", Short: "Create a team, or add environments to it", Args: cli.Positional("TEAM"),
		Long: `Create a team with the roles viewer, developer and admin in each environment.
Repeat the command to add environments or admins. It removes nothing.`,
		Example: "  conclave team create web --admin alice\n  conclave team create web --env qa --admin alice",
		RunE: onTeam(func(c *cobra.Command, path string, _ []string) error {
			if c.Flags().Changed("short-lived") {
				in.ShortLived = &shortLived
			}
			if err := confirmRoles(c, path, in); err != nil {
				return err
			}
			r, err := cli.CallRoute(c, "write", path, in, new(conclavev1.WriteTeamResponse))
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, creationText(r, in.DryRun))
		}),
	}
	c.Flags().StringSliceVar(&in.Environments, "env", nil, "`environment` to add; repeatable (default for a new team: dev, staging, prod)")
	c.Flags().StringArrayVar(&in.Admins, "admin", nil, "login `name` of an admin of all environments; repeatable")
	cli.NamesPeople(c, "admin")
	c.Flags().StringVar(&in.Mount, "mount", "", "`path` of the KV mount (default secret)")
	c.Flags().BoolVar(&shortLived, "short-lived", false, "let developers and admins use the database, AWS, PKI and identity token roles named TEAM.ENV.*")
	c.Flags().BoolVar(&in.Overwrite, "overwrite", false, "restore roles that were edited directly")
	c.Flags().BoolVar(&in.DryRun, "dry-run", false, "show the changes without making them")
	return cli.WithYes(c)
}

// confirmRoles lists the existing roles before members can use them.
func confirmRoles(c *cobra.Command, path string, in *conclavev1.WriteTeamRequest) error {
	if !in.GetShortLived() || in.DryRun {
		return nil
	}
	trial := proto.CloneOf(in)
	trial.DryRun = true
	r, err := cli.CallRoute(c, "write", path, trial, new(conclavev1.WriteTeamResponse))
	if err != nil || len(r.ShortLivedRoles) == 0 || len(r.UpdatedRoles)+len(r.AddedEnvironments) == 0 {
		return err
	}
	return cli.Confirm(c, "This lets the developers and admins of each environment use its existing roles: %s.", cli.Printable(commas(r.ShortLivedRoles)))
}

func listCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List your teams and roles", Args: cli.Positional(), Example: "  conclave team list",
		RunE: func(c *cobra.Command, _ []string) error {
			r, err := cli.CallRoute(c, "read", "sys/teams", new(conclavev1.ListTeamsRequest), new(conclavev1.ListTeamsResponse))
			if err != nil {
				return err
			}
			table := cli.NewTable("TEAM", "DIRECTORY", "ENVIRONMENTS")
			for _, t := range r.Teams {
				var names []string
				for _, e := range t.Environments {
					names = append(names, strings.TrimSuffix(e.Name+" ("+e.Role+")", " ()"))
				}
				table.Add(t.Name, t.Mount+"/"+t.Name+"/", commas(names))
			}
			return cli.ShowMessage(c, r, table.Or(cli.Line("No teams found. Ask a team's admin to add you, or an operator to run `conclave team create`.")))
		},
	}
}

func showCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show TEAM", Short: "Show a team's members and their roles", Args: cli.Positional("TEAM"), Example: "  conclave team show web",
		RunE: onTeam(func(c *cobra.Command, path string, _ []string) error {
			t, err := cli.CallRoute(c, "read", path, new(conclavev1.TeamRequest), new(conclavev1.Team))
			if err != nil {
				return err
			}
			table := memberTable(t)
			return cli.ShowMessage(c, t, table.Or(cli.Line("No members found. Add one with `conclave team add`.")))
		}),
	}
}

func deleteCommand() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "delete TEAM", Short: "Delete a team's roles, and keep its secrets and services", Args: cli.Positional("TEAM"), Example: "  conclave team delete web",
		RunE: onTeam(func(c *cobra.Command, path string, args []string) error {
			if err := cli.Confirm(c, "This deletes the team %s, and all its members lose their roles.", cli.Printable(args[0])); err != nil {
				return err
			}
			t, err := cli.CallRoute(c, "delete", path, new(conclavev1.TeamRequest), new(conclavev1.Team))
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, t, cli.Linef("Deleted the team %s and its roles. Its services and the secrets in %s/%s/ remain.", t.Name, t.Mount, t.Name))
		}),
	})
}
