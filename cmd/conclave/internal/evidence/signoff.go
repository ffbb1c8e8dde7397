package evidence

import (
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/private"
)

func signOffCommand() *cobra.Command {
	request := new(conclavev1.SignOffEvidenceRequest)
	c := &cobra.Command{
		Use: "sign-off PACK", Short: "Record that you have reviewed another person's pack", Args: cli.Positional("PACK"),
		Long: `Record that you have reviewed a pack. PACK is its ZIP file. You must be logged
in as a person other than its author, and be one of its signers if it names any.

The cluster signs the sign-off, and the command writes it to PACK.sign-off. A
sign-off cannot be withdrawn.`,
		Example: "  conclave evidence sign-off q1.zip --comment 'violations tracked in SEC-12'",
		RunE: run(func(c *cobra.Command, evidence client.Evidence, args []string) error {
			p, err := findPack(c, evidence, args[0])
			if err != nil {
				return err
			}
			err = cli.Confirm(c, "%s\nThis signs off the %s pack of %s for %s.", resultsTable(summariesOf(p)), p.Framework, cli.Printable(p.Author), periodOf(p))
			if err != nil {
				return err
			}
			request.Sha256 = p.Sha256
			if p, err = evidence.SignOff(c.Context(), p.Id, request); err != nil {
				return err
			}
			file := args[0] + signOffSuffix
			if err := private.WriteFile(file, []byte(p.SignOff.Statement)); err != nil {
				return fmt.Errorf("the pack is signed off, but the statement was not saved; run '%s': %w", cli.CommandLine(c, "evidence download "+advice.Quote(p.Id)), err)
			}
			return cli.ShowMessage(c, p, cli.Linef("Signed off the pack %s as %s, and wrote %s.", p.Id, cli.Printable(p.SignOff.By), file))
		}),
	}
	c.Flags().StringVar(&request.Comment, "comment", "", "remark to include in the signed statement")
	return cli.WithYes(c)
}

// findPack returns the pack whose ZIP file has exactly the bytes of a file.
func findPack(c *cobra.Command, evidence client.Evidence, file string) (*conclavev1.EvidencePack, error) {
	archive, err := readFile(file)
	if err != nil {
		return nil, fmt.Errorf("name the ZIP file of the pack, which 'conclave evidence download' saves: %w", err)
	}
	all, err := evidence.Packs(c.Context())
	if err != nil {
		return nil, err
	}
	digest := evidencepack.Digest(archive)
	for _, p := range all.Packs {
		if p.Sha256 == digest {
			return p, nil
		}
	}
	return nil, fmt.Errorf("%s was changed, or is not a pack of this cluster; see 'conclave evidence list'", file)
}
