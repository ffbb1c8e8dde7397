package scan

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/textfile"
	"github.com/conclave-secrets/conclave/scan"
)

func importCommand() *cobra.Command {
	var source string
	var complete bool
	c := &cobra.Command{
		Use: "import FILE", Short: "File the report of gitleaks, trufflehog or infisical scan", Args: cli.Positional("FILE"),
		Long: `File the JSON report of gitleaks, trufflehog or infisical scan in the cluster.
"-" is standard input. Only a digest of each value is sent.

A finding whose value is redacted cannot be compared with stored secrets. Pipe
the report into this command, so that no file contains the values.`,
		Example: `  gitleaks git --report-format json --report-path - | conclave scan import --report shop -
  trufflehog git file://. --json --no-verification | conclave scan import --report shop -`,
		RunE: func(c *cobra.Command, args []string) error {
			text, err := readReport(c, args[0])
			if err != nil {
				return err
			}
			found, err := parseReport(text)
			if err != nil {
				return fmt.Errorf("%s: %w", cli.Printable(args[0]), err)
			}
			if complete && len(bytes.TrimSpace(text)) == 0 {
				return errors.New("the report is empty, which can also mean that the scanner failed; to close all imported findings, pass the report []")
			}
			report, redacted := &conclavev1.FindingReport{Kind: "import", Complete: complete}, 0
			for i := range found {
				f := reported(&found[i])
				if report.Findings = append(report.Findings, f); f.Digest == nil {
					redacted++
				}
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if err := cluster.Findings().Report(c.Context(), source, report); err != nil {
				return err
			}
			if redacted > 0 {
				cli.Warn(c, fmt.Sprintf("the report has no value for %s, which cannot be compared with stored secrets; run the scanner without --redact", cli.Plural(redacted, "finding")))
			}
			return cli.Show(c, map[string]any{"source": source, "findings": len(found), "without_value": redacted}, reportedText(source, report))
		},
	}
	c.Flags().StringVar(&source, "report", "", "the registered `source` to file the findings under")
	c.Flags().BoolVar(&complete, "complete", false, "the report covers the whole source, so earlier imported findings that it lacks are gone")
	cli.Must(c.MarkFlagRequired("report"))
	return c
}

// readReport also decodes the UTF-16 that a redirection in Windows PowerShell writes.
func readReport(c *cobra.Command, file string) ([]byte, error) {
	return cli.ReadDocument(c, file, textfile.Unlimited)
}

var errFormat = errors.New("this is not a JSON report of gitleaks, trufflehog or infisical scan; use --report-format json, or --json for trufflehog")

// parseReport recognizes the scanner by the shape of its report. Its errors quote nothing, because
// the report contains secrets.
func parseReport(text []byte) ([]scan.Finding, error) {
	if text = bytes.TrimSpace(text); bytes.HasPrefix(text, []byte("[")) {
		return parseGitleaks(text)
	}
	return parseTrufflehog(text)
}

// parseGitleaks reads one JSON array, which infisical scan writes too.
func parseGitleaks(text []byte) (found []scan.Finding, err error) {
	var all []struct {
		RuleID, File, Commit, Secret string
		StartLine                    int
	}
	if json.Unmarshal(text, &all) != nil {
		return nil, errFormat
	}
	for i, f := range all {
		if f.RuleID == "" {
			return nil, fmt.Errorf("entry %d has no RuleID: %w", i+1, errFormat)
		}
		found = append(found, imported(f.RuleID, f.File, f.StartLine, f.Commit, f.Secret))
	}
	return found, nil
}

// parseTrufflehog reads a sequence of JSON objects, and skips the log messages among them.
func parseTrufflehog(text []byte) (found []scan.Finding, err error) {
	type place struct {
		File, Link, Commit, Layer string
		Line                      int
	}
	for d, n := json.NewDecoder(bytes.NewReader(text)), 1; len(bytes.TrimSpace(text[d.InputOffset():])) > 0; n++ {
		var f struct {
			DetectorName, Raw, RawV2, Logger string
			SourceMetadata                   struct{ Data map[string]place }
		}
		if d.Decode(&f) != nil || f.DetectorName == "" && f.Logger == "" {
			return nil, fmt.Errorf("entry %d: %w", n, errFormat)
		}
		if f.DetectorName == "" {
			continue
		}
		var at place
		for _, kind := range slices.Sorted(maps.Keys(f.SourceMetadata.Data)) { // one key, such as "Git"
			at = f.SourceMetadata.Data[kind]
		}
		value := f.Raw
		if strings.HasPrefix(f.DetectorName, "AWS") { // Raw is the key ID, and RawV2 the ID and the secret key
			value = strings.TrimPrefix(strings.TrimPrefix(f.RawV2, f.Raw), ":")
		}
		finding := imported(f.DetectorName, cmp.Or(at.File, at.Link), at.Line, at.Commit, value)
		finding.Layer = at.Layer
		found = append(found, finding)
	}
	return found, nil
}

func imported(rule, path string, line int, commit, value string) scan.Finding {
	f := scan.Finding{Rule: rule, Class: scan.ClassOf(rule), Path: cmp.Or(path, "(no file)"), Line: line, Commit: commit}
	// gitleaks --redact writes REDACTED, and --redact=N the start of the value and three dots.
	if value != "REDACTED" && !strings.HasSuffix(value, "...") {
		value, f.Class = scan.ValueOf(rule, path, value)
		f.Value = scan.NewValue([]byte(value))
		if password := fingerprint.Password([]byte(value)); password != nil {
			f.Value = scan.NewValue(password)
		}
	}
	return f
}
