package env

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

func servicesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "services", Short: "List your services and their environments", Args: cli.Positional(),
		Example: "  conclave env services",
		RunE: func(c *cobra.Command, _ []string) error {
			all, err := services(c, "")
			if err != nil {
				return err
			}
			table := cli.NewTable("SERVICE", "ENVIRONMENTS", "YOU READ", "YOU WRITE")
			for _, s := range all {
				var reads, writes []string
				for _, e := range s.Environments {
					if e.Readable {
						reads = append(reads, e.Name)
					}
					if e.Writable {
						writes = append(writes, e.Name)
					}
				}
				table.Add(s.Owner+"/"+s.Name, join(project.Environments(s)), join(reads), join(writes))
			}
			return cli.ShowMessage(c, &conclavev1.ServiceList{Services: all}, table.Or(cli.Line("You have no services. Create one with `conclave env init TEAM/NAME`, or ask your team's admin for a role.")))
		},
	}
}

func services(c *cobra.Command, variable string) ([]*conclavev1.ServiceVariables, error) {
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, err
	}
	return cluster.Services(c.Context(), variable)
}

func findCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "find TEXT", Short: "Find variables by name in all your services", Args: cli.Positional("TEXT"),
		Example: "  conclave env find stripe", RunE: find,
	}
	project.AddPluralFlags(c)
	c.Flag("service").Usage, c.Flag("env").Usage = "search only the service `TEAM/NAME`", "search only the environment with this `name`; can be repeated"
	return cli.WithAllowIncomplete(c, "exit with code 0 although an environment was not searched")
}

func find(c *cobra.Command, args []string) error {
	pattern := "*" + strings.ToUpper(args[0]) + "*"
	text := slices.MaxFunc(strings.Split(args[0], "*"), func(a, b string) int { return len(a) - len(b) })
	if text == "" {
		return cli.Usagef("specify a part of a variable's name")
	}
	all, err := services(c, text)
	if err != nil {
		return err
	}
	selects := func(flag, name string) bool {
		return !c.Flag(flag).Changed || slices.Contains(strings.Split(c.Flag(flag).Value.String(), ","), name)
	}
	found, table := []map[string]string{}, cli.NewTable("NAME", "SERVICE", "ENVIRONMENT")
	skipped := 0
	for _, s := range all {
		service := s.Owner + "/" + s.Name
		for _, e := range s.Environments {
			if !selects("service", service) || !selects("env", e.Name) {
				continue
			}
			if e.Unknown != "" {
				cli.Warn(c, fmt.Sprintf("%s (%s) was not searched: %s", service, e.Name, e.Unknown))
				if e.Version > 0 { // the server reports it only to those whose policies allow the search
					skipped++
				}
			}
			for _, v := range e.Variables {
				if !dotenv.Matches(pattern, strings.ToUpper(v.Name)) {
					continue
				}
				found = append(found, map[string]string{"name": v.Name, "app": service, "environment": e.Name})
				table.Add(v.Name, service, e.Name)
			}
		}
	}
	if err := cli.Show(c, found, table.Or(cli.Line("No variables found."))); err != nil || skipped == 0 {
		return err
	}
	return cli.Incomplete(c, "the search omits %s", cli.Plural(skipped, "environment"))
}
