package evidence

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

func scheduleCommand() *cobra.Command {
	return cli.Group("schedule", "Have the cluster create packs at an interval", setSchedule(), listSchedules(), deleteSchedule())
}

func setSchedule() *cobra.Command {
	settings := new(conclavev1.EvidenceSchedule)
	var every cli.Duration
	c := &cobra.Command{
		Use: "set FRAMEWORK", Short: "Schedule the packs of a framework", Args: cli.Positional("FRAMEWORK"),
		Long: `Schedule the packs of a framework, or replace its schedule. The first pack is due
immediately and covers one interval. Each later pack begins where the previous
one ended. You count as their author, so another person must sign them off.`,
		Example: "  conclave evidence schedule set soc2 --every 90d --signer group:security",
		RunE: run(func(c *cobra.Command, evidence client.Evidence, args []string) error {
			settings.IntervalSeconds = every.Seconds()
			s, err := evidence.Schedule(c.Context(), args[0], settings)
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, s, cli.Linef("Scheduled a pack for %s every %s. The next one is due at %s.", s.Framework, &every, cli.FormatTime(s.Next.AsTime())))
		}),
	}
	c.Flags().Var(&every, "every", "time between two packs, from 1d to 366d")
	signersFlag(c, &settings.Signers)
	cli.Must(c.MarkFlagRequired("every"))
	return c
}

func listSchedules() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the schedules", Args: cli.Positional(),
		Example: "  conclave evidence schedule list",
		RunE: run(func(c *cobra.Command, evidence client.Evidence, _ []string) error {
			all, err := evidence.Schedules(c.Context())
			if err != nil {
				return err
			}
			t := cli.NewTable("FRAMEWORK", "EVERY", "NEXT", "AUTHOR", "SIGNERS", "FAILURE")
			for _, s := range all.Schedules {
				every := span.String(time.Duration(s.Schedule.IntervalSeconds) * time.Second)
				t.Add(s.Framework, every, cli.FormatTime(s.Next.AsTime()), s.Author, strings.Join(s.Schedule.Signers, ", "), s.Failure)
			}
			return cli.ShowMessage(c, all, t.Or(cli.Line("No schedules found. Run `conclave evidence schedule set` to add one.")))
		}),
	}
}

func deleteSchedule() *cobra.Command {
	return &cobra.Command{
		Use: "delete FRAMEWORK", Short: "Delete a schedule and keep its packs", Args: cli.Positional("FRAMEWORK"),
		Example: "  conclave evidence schedule delete soc2",
		RunE: run(func(c *cobra.Command, evidence client.Evidence, args []string) error {
			if err := evidence.DeleteSchedule(c.Context(), args[0]); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"framework": args[0]}, cli.Linef("Deleted the schedule of %s. Daily results are still recorded.", args[0]))
		}),
	}
}
