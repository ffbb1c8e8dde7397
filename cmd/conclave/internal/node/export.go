//go:build linux

package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/keyshare"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/export"
)

// ExportCommand returns "conclave operator snapshot export".
func ExportCommand() *cobra.Command {
	var o export.Options
	var out string
	c := &cobra.Command{
		Use: "export FILE", Short: "Convert a snapshot to JSON, encrypted with age", Args: cli.Positional("FILE"),
		Long: `Convert a snapshot to JSON, encrypted with age: secrets with their versions,
resolved variables, policies, roles, identities and keys. The command lists what
it leaves out. It needs no cluster, and leaves no audit record. If the file
lacks keys, namespaces or unknown records, the command exits with code 2.

It prompts for the key shares that were valid when the snapshot was saved. In
scripts, pass them on standard input, one per line: exactly the threshold for
the cluster, and then for each --include-namespace.`,
		Example: `  conclave operator snapshot export monday.archive --out export.json.age \
    --recipient "$(age-keygen -y key.txt)" --include-non-exportable`,
		RunE: func(c *cobra.Command, args []string) error {
			if out == "" || out == "-" || len(o.Recipients) == 0 {
				return cli.Usagef("specify the new file with --out, and who can decrypt it with --recipient")
			}
			if _, err := os.Lstat(out); err == nil {
				return fmt.Errorf("%s already exists; remove it, or choose another --out", cli.Printable(out))
			}
			probe, err := cli.ReplacementFiles(out) // before the key holders type
			if err := cmp.Or(err, probe.Discard(), harden()); err != nil {
				return err
			}
			snapshot, err := openSnapshot(c, args[0], o)
			if err != nil {
				return err
			}
			defer snapshot.Close()
			report, err := writeExport(c, snapshot, out)
			if err != nil {
				return err
			}
			err = cli.Show(c, report, cli.Sections{
				cli.Linef("Exported %s from the snapshot of %s to %s.", cli.Plural(report.Items, "item"), cli.FormatTime(report.Created), cli.Printable(out)),
				omissions(report.Omitted),
				cli.Line("The audit log, later changes, and the notes and change history of variables are not exported either."),
			})
			if missing := report.Missing(); err == nil && missing != nil {
				return cli.Incomplete(c, "the export lacks %s", strings.Join(missing, ", and "))
			}
			return err
		},
	}
	f := c.Flags()
	f.StringVar(&out, "out", "", "write the export to this new `file`")
	f.StringArrayVar(&o.Recipients, "recipient", nil, "age or SSH public `key` that can decrypt the export (repeatable)")
	f.BoolVar(&o.NonExportable, "include-non-exportable", false, "include CA keys, TOTP seeds and other keys that the API never returns")
	f.StringArrayVar(&o.Namespaces, "include-namespace", nil, "include the namespace at this `path`, which has its own key shares (repeatable, parents first)")
	return cli.WithAllowIncomplete(c, "exit with code 0 although keys, namespaces or unknown records are left out")
}

func openSnapshot(c *cobra.Command, file string, o export.Options) (*export.Snapshot, error) {
	f, err := os.Open(file) //nolint:gosec // the user's own file
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var given [][]byte
	defer func() {
		for _, share := range given {
			secret.Wipe(share)
		}
	}()
	input := keyshare.NewInput(c, "snapshot")
	o.Shares = func(namespace string, threshold uint32) ([][]byte, error) {
		if namespace != "" && cli.Interactive() {
			c.PrintErrf("Enter the key shares of the namespace %s.\n", cli.Printable(namespace))
		}
		shares, err := input.ReadAll(c, threshold)
		given = append(given, shares...)
		return shares, err
	}
	cli.Spinner.Start("reading the snapshot")
	return server.NewExporter().Open(f, o)
}

// writeExport creates the file only if the export is complete.
func writeExport(c *cobra.Command, snapshot *export.Snapshot, out string) (*export.Report, error) {
	ctx, stop := signal.NotifyContext(c.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	cli.Spinner.Start("exporting")
	files, err := cli.ReplacementFiles(out)
	if err != nil {
		return nil, err
	}
	f := files[0]
	emptied := f.Truncate(0)
	report, err := snapshot.Write(ctx, io.NewOffsetWriter(f, 0))
	if err := cmp.Or(emptied, err, f.Sync(), f.Close()); err != nil {
		return nil, errors.Join(err, files.Discard())
	}
	return report, files.Rename()
}

// omissions has one row for each kind, with its first places.
func omissions(sorted []export.Omission) cli.Table {
	table, count, places := cli.NewTable("LEFT OUT", "COUNT", "WHERE"), 0, []string(nil)
	for i, o := range sorted {
		count, places = count+o.Count, append(places, cli.Printable(cmp.Or(path.Join(o.Namespace, o.Path), "/")))
		if i+1 < len(sorted) && sorted[i+1].What == o.What {
			continue
		}
		if len(places) > 3 {
			places = append(places[:2], fmt.Sprintf("and %d more", len(places)-2))
		}
		table.Add(o.What, fmt.Sprint(count), strings.Join(places, ", "))
		count, places = 0, nil
	}
	return table
}
