package findings

import (
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func sourceCommand() *cobra.Command {
	return cli.Group("source", "Manage the sources that scans report to", createSource(), listSources(), deleteSource())
}

func createSource() *cobra.Command {
	settings := new(conclavev1.FindingSource)
	c := &cobra.Command{
		Use: "create NAME", Short: "Register a source or replace its settings", Args: cli.Positional("NAME"),
		Long: `Register a source or replace its settings. A source is one repository, or any
number of hosts and images with the same owner.

A reporter needs only the update capability on sys/findings/report/NAME.`,
		Example: "  conclave findings source create shop --owner payments",
		RunE: run(func(c *cobra.Command, findings client.Findings, args []string) error {
			source, err := findings.WriteSource(c.Context(), args[0], settings)
			if err != nil {
				return err
			}
			if source.OwnerId == "" {
				cli.Warn(c, "no group or entity is named "+cli.Printable(source.Owner)+", so only callers with sudo on sys/findings see where the findings are")
			}
			return cli.ShowMessage(c, source, cli.Linef("Registered the source %s. Report to it with: %s", source.Name, cli.CommandLine(c, "scan --report "+advice.Quote(source.Name))))
		}),
	}
	c.Flags().StringVar(&settings.Owner, "owner", "", "`name` of the group or entity that sees where the findings are")
	cli.NamesPeople(c, "owner")
	c.Flags().BoolVar(&settings.AutoRotate, "auto-rotate", false, "mark live secrets as compromised and rotate them, if their values are too long to guess")
	cli.Must(c.MarkFlagRequired("owner"))
	return c
}

func listSources() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List sources and their last reports", Args: cli.Positional(),
		Example: "  conclave findings source list",
		RunE: run(func(c *cobra.Command, findings client.Findings, _ []string) error {
			all, err := findings.Sources(c.Context())
			if err != nil {
				return err
			}
			t := cli.NewTable("NAME", "OWNER", "AUTO-ROTATE", "LAST REPORT", "BY", "COVERAGE", "DROPPED")
			for _, s := range all.Sources {
				rotates, last, coverage := "", "never", ""
				if s.AutoRotate {
					rotates = "yes"
				}
				if r := s.LastReport; r != nil {
					if last, coverage = timeOf(r.Time), "partial"; r.Complete {
						coverage = "complete"
					}
				}
				t.Add(s.Name, s.Owner, rotates, last, s.LastReport.GetBy(), coverage, cli.FormatNonZero(s.LastReport.GetDropped()))
			}
			return cli.ShowMessage(c, all, t.Or(cli.Line("No sources found. Run `conclave findings source create` to add one.")))
		}),
	}
}

func deleteSource() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "delete NAME", Short: "Delete a source and its findings", Args: cli.Positional("NAME"),
		Example: "  conclave findings source delete shop",
		RunE: run(func(c *cobra.Command, findings client.Findings, args []string) error {
			if err := cli.Confirm(c, "This deletes the source %s and all its findings, including live ones.", cli.Printable(args[0])); err != nil {
				return err
			}
			if err := findings.DeleteSource(c.Context(), args[0]); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"name": args[0]}, cli.Linef("Deleted the source %s and its findings.", args[0]))
		}),
	})
}
