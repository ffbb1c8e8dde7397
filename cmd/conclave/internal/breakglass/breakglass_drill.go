package breakglass

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/drill"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

func breakGlassDrill() *cobra.Command {
	var options drill.Options
	var approvalTime cli.Duration
	var dry bool
	var folder string
	c := &cobra.Command{
		Use: "drill [--dry-run SELECTOR...]", Short: "Run a revocation drill and write a signed report", Args: cli.Positional("[SELECTOR]..."),
		Long: `Run a revocation drill and write a signed report. The report is written as JSON
and HTML.

The drill creates two temporary namespaces, revokes access in one of them while
test clients read from every node, and then deletes both. It exits with code 2
if an objective is missed, or if no approvers are configured.

With --approvers-within, the drill also waits for the real approvers to sign one
of its orders.

With --dry-run, the command plans an order for a real selector and changes
nothing.`,
		Example: "  conclave breakglass drill --database database/creds/ro\n  conclave breakglass drill --dry-run environment=prod",
		RunE: responding(func(r responder, args []string) error {
			if dry != (len(args) > 0) || dry && (len(options.Databases) > 0 || approvalTime != 0) {
				return cli.Usagef("a drill creates its own scope; a selector and --dry-run require each other, and cannot be combined with --database or --approvers-within")
			}
			if options.ApprovalTime = time.Duration(approvalTime); options.ApprovalTime > drill.MaxApprovalTime {
				return cli.Usagef("--approvers-within must be at most %s", span.String(drill.MaxApprovalTime))
			}
			options.AskApprovers = func(id string) {
				r.PrintErrln("Waiting for the approvers to run: conclave approval approve --kind breakglass " + advice.Quote(id))
			}
			config, err := cli.Config(r.Command)
			if err = cmp.Or(err, os.MkdirAll(folder, 0o700)); err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(r.Context(), os.Interrupt, syscall.SIGTERM) // so that it cleans up
			defer stop()
			cli.Spinner.Start("running the drill")
			var signed *conclavev1.SignedDrillReport
			if dry {
				signed, err = dryRunAtPrimary(ctx, config, selectorOf(args))
			} else {
				signed, err = drill.RunWith(ctx, config, options)
			}
			if signed == nil {
				return err
			}
			err = errors.Join(err, cli.ShowMessage(r.Command, signed, drillText(signed.Report)), keepDrill(r.Command, folder, signed))
			if err == nil && !signed.Report.Passed {
				return cli.ErrReported
			}
			return err
		}),
	}
	c.Flags().StringSliceVar(&options.Databases, "database", nil, "include dynamic credentials from these `paths`, such as database/creds/ro")
	c.Flags().Var(&approvalTime, "approvers-within", "also require the real approvers to sign within this time, at most 45m")
	c.Flags().BoolVar(&dry, "dry-run", false, "only check that an order with the selector could run")
	c.Flags().StringVar(&folder, "out", ".", "output `directory` for the report")
	return c
}

func dryRunAtPrimary(ctx context.Context, config client.Config, selector []string) (*conclavev1.SignedDrillReport, error) {
	config, err := config.AtPrimary(ctx)
	if err != nil {
		return nil, err
	}
	primary, err := client.New(config)
	if err != nil {
		return nil, err
	}
	defer primary.Close()
	return drill.DryRun(ctx, primary, selector)
}

func keepDrill(c *cobra.Command, folder string, r *conclavev1.SignedDrillReport) error {
	name := "drill-"
	if r.Report.Order == "" {
		name = "dry-run-"
	}
	name = filepath.Join(folder, name+r.Report.Time.AsTime().Format("20060102-150405.000"))
	text, err := drill.JSON(r)
	if err != nil {
		return err
	}
	page, err := drill.HTML(r)
	if err != nil {
		return err
	}
	return errors.Join(cli.WriteReport(c, name+".json", text), cli.WriteReport(c, name+".html", page))
}

func breakGlassVerify() *cobra.Command {
	var authority string
	c := &cobra.Command{
		Use: "verify FILE", Short: "Verify the signature of a drill report offline", Args: cli.Positional("FILE"),
		Example: "  conclave breakglass verify drill-20270131-030000.000.html --ca ca.crt",
		RunE: func(c *cobra.Command, args []string) error {
			file, err := cli.ReadDocument(c, args[0], textfile.MaxDocument)
			if err != nil {
				return err
			}
			trusted, err := cli.TrustedCA(c, authority)
			if err != nil {
				return err
			}
			if len(trusted) == 0 {
				return cli.Usagef("specify the cluster's CA certificate with --ca")
			}
			r, err := drill.Verify(file, trusted)
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, append(drillText(r), cli.Line("The report is signed by the cluster and has not been modified.")))
		},
	}
	c.Flags().StringVar(&authority, "ca", "", "CA certificate `file` of the cluster (default: the CA of your context)")
	return c
}
