package app

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
)

// EnvCommands returns "env token" and "env check".
func EnvCommands() []*cobra.Command {
	check, runCheck := onIdentity(checkCommand())
	return []*cobra.Command{tokenCommand(), withSelection(check, project.ToRead, runCheck)}
}

// withSelection is withApp for a command of "env".
func withSelection(c *cobra.Command, use project.Use, run func(c *cobra.Command, path string) error) *cobra.Command {
	if project.AddFlags(c); c.Args == nil {
		c.Args = cli.Positional()
	}
	c.RunE = func(c *cobra.Command, _ []string) error {
		s, err := project.Select(c, use)
		if err != nil {
			return err
		}
		if !isSegment(s.Environment) {
			return cli.Usagef("specify the environment without a slash")
		}
		c.PrintErrln("conclave:", s)
		return run(c, "sys/apps/"+s.Service+"/"+s.Environment)
	}
	return c
}

func allTokensCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "list", Short: "List the service tokens of all environments", Args: cli.Positional(),
		Example: "  conclave env token list\n  conclave env token list --env prod", RunE: cli.WithClient(listAllTokens),
	}
	project.AddPluralFlags(c)
	c.Flag("env").Usage = "list only the environment with this `name`; can be repeated"
	return c
}

func listAllTokens(c *cobra.Command, cluster *client.Client, _ []string) error {
	s, err := project.Select(c, project.ToRead)
	if err != nil {
		return err
	}
	service, err := cluster.Service(c.Context(), s.Service)
	if err != nil {
		return err
	}
	environments := project.FlagEnvironments(c)
	if environments == nil {
		environments = project.Environments(service)
	}
	all, table := map[string]json.RawMessage{}, cli.NewTable("ENVIRONMENT", "NAME", "CREATED BY", "LAST USE", "RUNNING", "NOT RESPONDING", "EXPIRES", "ID")
	for _, name := range environments {
		if _, err := project.Environment(c.Context(), cluster, service, name); err != nil {
			return err
		}
		r, err := cli.CallRoute(c, "read", "sys/apps/"+s.Service+"/"+name+"/tokens", new(conclavev1.AppRequest), new(conclavev1.ServiceTokens))
		if errors.Is(err, client.ErrDenied) && len(environments) > 1 {
			cli.Warn(c, "the tokens of "+name+" are not listed: "+err.Error())
			continue
		} else if err != nil {
			return err
		}
		if all[name], err = (protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}).Marshal(r); err != nil {
			return err
		}
		for _, t := range r.Tokens {
			table.Add(append([]string{name}, tokenRow(t)...)...)
			if t.Outdated != nil {
				cli.Warn(c, "the token "+*t.Outdated)
			}
		}
	}
	if len(all) == 0 {
		return fmt.Errorf("you cannot list the tokens of any environment of %s; ask an admin of its team", s.Service)
	}
	return cli.Show(c, all, table.Or(cli.Line("No valid service tokens found.")))
}
