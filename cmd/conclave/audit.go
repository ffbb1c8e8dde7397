package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// auditCommand holds the commands on audit logs.
func auditCommand() *cobra.Command {
	return group("audit", "Search and check audit logs", auditSearch(), auditVerify())
}

func auditVerify() *cobra.Command {
	var v verification
	c := &cobra.Command{
		Use:   "verify DIR|FILE",
		Short: "Find out whether an audit log was changed",
		Long: `Find out whether an audit log was changed. It needs neither a cluster nor keys, and ends with code 2 when something is wrong.

A node's log is the folder audit in its data directory. By itself a log can only show that it agrees with itself, which finds
whatever was changed by hand. Who can write its files can also make them up anew; that is found by a checkpoint taken earlier and
kept elsewhere.`,
		Example: `  conclave audit verify /var/lib/conclave/audit --save monday.checkpoint
  conclave audit verify /var/lib/conclave/audit --checkpoint monday.checkpoint`,
		Args: positional("DIR|FILE"),
		RunE: func(c *cobra.Command, args []string) error { return v.run(c, args[0]) },
	}
	c.Flags().StringArrayVar(&v.checkpoints, "checkpoint", nil, "`file` with a checkpoint that the log must match; several tell better where it was changed")
	c.Flags().StringVar(&v.signer, "signer", "", "`file` with the certificate of the node that must have signed the checkpoints")
	c.Flags().StringVar(&v.save, "save", "", "`file` to write a checkpoint to if nothing is wrong")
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
	busy.start("Reading " + path)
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
	if err := show(c, report, facts); err != nil || report.Bad == nil {
		return err
	}
	return errReported
}

// keepCheckpoint replaces an older checkpoint once the new one is written.
func keepCheckpoint(file string, text []byte) error {
	if old, err := os.Stat(file); err == nil && !old.Mode().IsRegular() { // such as /dev/stdout
		return os.WriteFile(file, text, 0o600)
	}
	files, err := replacing(file)
	if err != nil {
		return err
	}
	return files.replace(text)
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
		return nil, usage("--signer needs a --checkpoint whose signature it can check")
	}
	return against, nil
}

func verdict(r *audit.Report) facts {
	result, place, last, repairs := "nothing is wrong", "", "", ""
	if r.First > 0 {
		result = fmt.Sprintf("nothing is wrong with what is here; records 0 to %d are not here: make sure that you have them", r.First-1)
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
	proven := fmt.Sprintf("the first %d records are as a checkpoint saw them", r.Proven)
	if r.Proven == 0 {
		proven = "nothing: by itself a log only shows that it agrees with itself; compare it with a checkpoint kept elsewhere (see --help)"
	}
	if r.Unfinished {
		last = "unfinished: it is being written, or a crash has torn it"
	}
	if len(r.Repairs) > 0 {
		repairs = fmt.Sprintf("records %d tell of ends that were set aside", r.Repairs)
	}
	return facts{
		{"Result", result},
		{"Found at", place},
		{"Node", r.Node},
		{"Cluster", r.Cluster},
		{"Records", records},
		{"Files", number(r.Files)},
		{"Proven", proven},
		{"Last line", last},
		{"Repairs", repairs},
	}
}
