// Package evidence has the commands that create, verify and sign off evidence packs.
package evidence

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/private"
)

// Command returns 'conclave evidence'.
func Command() *cobra.Command {
	return cli.Group("evidence", "Create and verify signed evidence for auditors",
		createCommand(), verifyCommand(), signOffCommand(), listCommand(), downloadCommand(), scheduleCommand())
}

func run(do func(*cobra.Command, client.Evidence, []string) error) func(*cobra.Command, []string) error {
	return cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
		return do(c, cluster.Evidence(), args)
	})
}

func outFlag(c *cobra.Command, file *string) {
	c.Flags().StringVar(file, "out", "", "ZIP `file` to write (default: evidence-FRAMEWORK-DATE-ID.zip)")
}

func signersFlag(c *cobra.Command, signers *[]string) {
	c.Flags().StringSliceVar(signers, "signer", nil, "`who` can sign off, as entity:NAME or group:NAME (default: any other person with the permission)")
	cli.NamesPeople(c, "signer")
}

func createCommand() *cobra.Command {
	request := new(conclavev1.CreateEvidenceRequest)
	var since cli.Past
	var file string
	c := &cobra.Command{
		Use: "create", Short: "Create a signed evidence pack", Args: cli.Positional(),
		Long: `Create a signed evidence pack for a period that ends now, and save it as a ZIP
file. The pack has a printable report, JSON and CSV for each item, and the
daily results. It covers all namespaces, and contains no secret values.

An item that you lack a permission for has the result "no evidence". The command
exits with code 0 whatever the results are.`,
		Example: `  conclave evidence create --framework soc2 --since 90d --signer group:security
  conclave evidence create --framework pci --since 2027-01-01 --out q1.zip`,
		RunE: run(func(c *cobra.Command, evidence client.Evidence, _ []string) error {
			if _, err := os.Lstat(file); err == nil {
				return fmt.Errorf("%s already exists; choose another name with --out", file)
			}
			if _, err := os.Stat(filepath.Dir(file)); err != nil {
				return fmt.Errorf("cannot write %s: %w", file, err)
			}
			request.Since = timestamppb.New(time.Time(since))
			cli.Spinner.Start("collecting the evidence")
			p, err := evidence.Create(c.Context(), request)
			if err != nil {
				return err
			}
			if file, err = download(c, evidence, p, file); err != nil {
				return fmt.Errorf("the pack was created, but not saved; run '%s': %w", cli.CommandLine(c, "evidence download "+advice.Quote(p.Id)), err)
			}
			return cli.ShowMessage(c, p, cli.Sections{resultsTable(summariesOf(p)), cli.Linef("Wrote the pack %s to %s.", p.Id, file)})
		}),
	}
	c.Flags().StringVar(&request.Framework, "framework", "", "`name` of the framework: pci, soc2, iso27001, gdpr, or one that you added")
	c.Flags().Var(&since, "since", "start of the period, such as 90d or 2027-01-01")
	signersFlag(c, &request.Signers)
	outFlag(c, &file)
	cli.Must(errors.Join(c.MarkFlagRequired("framework"), c.MarkFlagRequired("since")))
	return c
}

// download saves a pack and its sign-off, and returns the name of the file. It replaces no other
// pack, which may be the only copy.
func download(c *cobra.Command, evidence client.Evidence, p *conclavev1.EvidencePack, file string) (string, error) {
	file = cmp.Or(file, filepath.Base(fmt.Sprintf("evidence-%s-%s-%.8s.zip", p.Framework, dateOf(p.Created), p.Id)))
	switch archive, err := readFile(file); {
	case errors.Is(err, fs.ErrNotExist):
		if archive, err = evidence.Download(c.Context(), p); err == nil {
			err = private.WriteFile(file, archive)
		}
		if err != nil {
			return "", err
		}
	case err != nil || evidencepack.Digest(archive) != p.Sha256:
		return "", fmt.Errorf("%s already exists; choose another name with --out", file)
	}
	if p.SignOff == nil {
		return file, nil
	}
	return file, private.WriteFile(file+signOffSuffix, []byte(p.SignOff.Statement))
}

func downloadCommand() *cobra.Command {
	var file string
	c := &cobra.Command{
		Use: "download ID", Short: "Save a pack and its sign-off", Args: cli.Positional("ID"),
		Example: "  conclave evidence download 5f0c9a51b7d24e6688aa0b1c3f0c9a51 --out q1.zip",
		RunE: run(func(c *cobra.Command, evidence client.Evidence, args []string) error {
			p, err := evidence.Pack(c.Context(), args[0])
			if err != nil {
				return err
			}
			if file, err = download(c, evidence, p, file); err != nil {
				return err
			}
			if p.SignOff != nil {
				file += ", and its sign-off to " + file + signOffSuffix
			}
			return cli.ShowMessage(c, p, cli.Linef("Wrote the pack %s to %s.", p.Id, file))
		}),
	}
	outFlag(c, &file)
	return c
}

func listCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List packs, the newest first", Args: cli.Positional(),
		Example: "  conclave evidence list",
		RunE: run(func(c *cobra.Command, evidence client.Evidence, _ []string) error {
			all, err := evidence.Packs(c.Context())
			if err != nil {
				return err
			}
			t := cli.NewTable("ID", "FRAMEWORK", "PERIOD", "AUTHOR", "MET", "SIGNED OFF BY", "FILE")
			for _, p := range all.Packs {
				met, file := 0, ""
				for _, it := range p.Items {
					if it.Result == evidencepack.Met {
						met++
					}
				}
				if p.Parts == 0 {
					file = "deleted"
				}
				t.Add(p.Id, p.Framework, periodOf(p), p.Author, fmt.Sprintf("%d of %d", met, len(p.Items)), p.SignOff.GetBy(), file)
			}
			return cli.ShowMessage(c, all, t.Or(cli.Line("No packs found. Run `conclave evidence create` to create one.")))
		}),
	}
}

func dateOf(t *timestamppb.Timestamp) string     { return t.AsTime().Format(time.DateOnly) }
func periodOf(p *conclavev1.EvidencePack) string { return dateOf(p.Since) + " to " + dateOf(p.Created) }

func summariesOf(p *conclavev1.EvidencePack) (all []evidencepack.Summary) {
	for _, it := range p.Items {
		all = append(all, evidencepack.Summary{Item: it.Item, Result: it.Result, Violations: it.Violations, Daily: it.Daily})
	}
	return all
}

func resultsTable(items []evidencepack.Summary) cli.Table {
	t := cli.NewTable("ITEM", "RESULT", "VIOLATIONS", "DAYS NOT MET", "DAYS WITHOUT EVIDENCE")
	for _, it := range items {
		t.Add(it.Item, it.Result, fmt.Sprint(it.Violations), fmt.Sprint(it.Daily[evidencepack.NotMet]), fmt.Sprint(it.Daily[evidencepack.NoEvidence]))
	}
	return t
}
