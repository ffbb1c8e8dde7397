package team

import (
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func addEnvironmentCommand() *cobra.Command {
	return &cobra.Command{
		Use: "add TEAM ENV", Short: "Add an environment to a team and its services", Args: cli.Positional("TEAM", "ENV"),
		Long: `Add an environment without variables to a team and its services. This requires
the admin role in all other environments, and those admins become its admins.`,
		Example: "  conclave team env add web qa",
		RunE: onTeam(func(c *cobra.Command, path string, args []string) error {
			r, err := cli.CallRoute(c, "write", path+"/add-environment", &conclavev1.AddTeamEnvironmentRequest{Environment: args[1]}, new(conclavev1.TeamEnvironmentChange))
			if err != nil {
				return err
			}
			l := lines{fmt.Sprintf("Added %s to %s.", args[1], count(uint32(len(r.Services)), "service"))}
			l.roles(r.Members)
			return cli.ShowMessage(c, r, l.text(false))
		}),
	}
}

func removeEnvironmentCommand() *cobra.Command {
	var purge bool
	c := cli.WithYes(&cobra.Command{
		Use: "remove TEAM ENV", Short: "Remove an environment from the team and its services", Args: cli.Positional("TEAM", "ENV"),
		Long: `Remove an environment from the team and its services. This requires the admin role in
all environments. It fails while variables remain, unless you add --purge.`,
		Example: "  conclave team env remove web qa --purge",
		RunE: onTeam(func(c *cobra.Command, path string, args []string) error {
			remove := func(dryRun bool) (*conclavev1.TeamEnvironmentChange, error) {
				in := &conclavev1.RemoveTeamEnvironmentRequest{Environment: args[1], DryRun: dryRun}
				return cli.CallRoute(c, "write", path+"/remove-environment", in, new(conclavev1.TeamEnvironmentChange))
			}
			plan, err := remove(true)
			if err != nil {
				return err
			}
			loss, err := lossOf(c, args[1], plan)
			if err != nil {
				return err
			}
			if len(plan.Secrets) > 0 && !purge {
				return fmt.Errorf("%s still has %s; add --purge to see and destroy them", args[1], loss)
			}
			if err := cli.Confirm(c, "%s", removalQuestion(args[0], args[1], plan, loss)); err != nil {
				return err
			}
			for i, name := range plan.Secrets {
				if err := cli.Call(c, "delete", plan.Mount+"/metadata/"+name, new(conclavev1.Nothing), new(conclavev1.Nothing)); err != nil {
					return fmt.Errorf("stopped at %s after %d of %d steps, and kept the environment: %w", cli.Printable(titlesOf([]string{plan.Mount + "/" + name})[0]), i, len(plan.Secrets), err)
				}
			}
			r, err := remove(false)
			if err != nil {
				return err
			}
			l := lines{fmt.Sprintf("Removed %s from %s, and destroyed %s.", args[1], count(uint32(len(r.Services)), "service"), loss)}
			l.roles(r.Members)
			return cli.ShowMessage(c, r, l.text(false))
		}),
	})
	c.Flags().BoolVar(&purge, "purge", false, "permanently destroy the environment's variables and their history")
	return c
}

func removalQuestion(team, environment string, plan *conclavev1.TeamEnvironmentChange, loss *loss) cli.Line {
	var l, members lines
	for _, m := range plan.Members {
		members.add("%s (%s%s)", m.Name, m.PreviousRole, limitsOf(m))
	}
	l.add("This removes %s from the team %s.", environment, team)
	l.list("Services that lose it", plan.Services)
	l.list("Programs and service tokens that lose their access", loss.users)
	l.list("Members who lose their role there", members)
	l.list("Destroyed permanently, with all earlier versions", loss.destroyed)
	return l.text(false)
}
