package auditlog

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Command holds the commands on audit logs.
func Command() *cobra.Command {
	return cli.Group("audit", "Search and verify audit logs", auditSearch(), auditVerify())
}

func auditVerify() *cobra.Command {
	var v verification
	c := &cobra.Command{
		Use:   "verify DIR|FILE",
		Short: "Verify the integrity of an audit log",
		Long: `Verify the integrity of an audit log. The command works offline and needs no
keys. It exits with code 2 if verification fails.

Each node writes its log to the audit directory under its data directory. The
hash chain detects edited, inserted and reordered records. An attacker with
write access can still rewrite the whole chain. To detect that, save a
checkpoint with --save, store it elsewhere, and pass it to later runs.`,
		Example: `  conclave audit verify /var/lib/conclave/audit --save monday.checkpoint
  conclave audit verify /var/lib/conclave/audit --checkpoint monday.checkpoint`,
		Args: cli.Positional("DIR|FILE"),
		RunE: func(c *cobra.Command, args []string) error { return v.run(c, args[0]) },
	}
	c.Flags().StringArrayVar(&v.checkpoints, "checkpoint", nil, "checkpoint `file` that the log must match; repeat it to narrow down a change")
	c.Flags().StringVar(&v.signer, "signer", "", "certificate `file` of the node that must have signed the checkpoints")
	c.Flags().StringVar(&v.save, "save", "", "write a checkpoint to this `file` if verification succeeds")
	return c
}

type verification struct {
	checkpoints  []string
	signer, save string
}

func (v *verification) run(c *cobra.Command, path string) error {
	against, err := v.read()
	if err != nil {
		return err
	}
	cli.Spinner.Start("Reading " + path)
	report, err := audit.Verify(path, against...)
	if err != nil {
		return err
	}
	if v.save != "" && report.Bad == nil {
		if err := keepCheckpoint(v.save, []byte(report.Head.Text())); err != nil {
			return err
		}
	}
	facts := verdict(&report)
	if v.save != "" && report.Bad == nil {
		facts = append(facts, [2]string{"Checkpoint", v.save})
	}
	if err := cli.Show(c, report, facts); err != nil || report.Bad == nil {
		return err
	}
	return cli.ErrReported
}

// keepCheckpoint replaces an older checkpoint once the new one is written.
func keepCheckpoint(file string, text []byte) error {
	if old, err := os.Stat(file); err == nil && !old.Mode().IsRegular() { // such as /dev/stdout
		return os.WriteFile(file, text, 0o600)
	}
	files, err := cli.ReplacementFiles(file)
	if err != nil {
		return err
	}
	return files.Replace(text)
}

func (v *verification) read() (against []*audit.Checkpoint, err error) {
	var signed func(digest, signature []byte) error
	if v.signer != "" {
		text, err := textfile.Read(v.signer)
		if err != nil {
			return nil, err
		}
		certificates, err := ca.ParseCertificates(text)
		if err != nil {
			return nil, err
		}
		if signed, err = audit.VerifyKey(certificates[0].PublicKey); err != nil {
			return nil, err
		}
	}
	for _, file := range v.checkpoints {
		text, err := textfile.Read(file)
		if err != nil {
			return nil, err
		}
		checkpoint, err := audit.ParseCheckpoint(text, signed)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		against = append(against, checkpoint)
	}
	if v.signer != "" && len(against) == 0 {
		return nil, cli.Usagef("--signer requires --checkpoint")
	}
	return against, nil
}

func verdict(r *audit.Report) cli.Facts {
	result, place, last, repairs := "intact", "", "", ""
	if r.First > 0 {
		result = fmt.Sprintf("intact, but records 0 to %d are absent; check that they are archived elsewhere", r.First-1)
	}
	if r.Bad != nil {
		result = "CHANGED: " + r.Bad.Error()
		if r.Bad.Line > 0 {
			place = fmt.Sprintf("line %d of %s", r.Bad.Line, r.Bad.File)
		}
	}
	records := "none"
	if r.Next > r.First {
		records = fmt.Sprintf("%d to %d", r.First, r.Next-1)
	}
	proven := fmt.Sprintf("the first %d records match a checkpoint", r.Proven)
	if r.Proven == 0 {
		proven = "no; without a checkpoint, truncation or a full rewrite is not detected"
	}
	if r.Unfinished {
		last = "incomplete (still being written, or truncated by a crash)"
	}
	if len(r.Repairs) > 0 {
		repairs = fmt.Sprintf("records %d report incomplete log tails that were set aside", r.Repairs)
	}
	return cli.Facts{
		{"Hash chain", result},
		{"Found at", place},
		{"Node", r.Node},
		{"Cluster", r.Cluster},
		{"Records", records},
		{"Files", cli.FormatNonZero(r.Files)},
		{"Anchored", proven},
		{"Last line", last},
		{"Repairs", repairs},
	}
}
