package scan

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/scan"
)

// withReport adds --report.
func withReport(c *cobra.Command) extension {
	source := c.Flags().String("report", "", "file the findings in the cluster, under this registered `source`")
	var cluster *client.Client
	return extension{
		before: func(c *cobra.Command, _ *scan.Options) (err error) {
			switch {
			case !c.Flags().Changed("report"):
			case *source == "":
				err = cli.Usagef("--report needs the name of a source; see 'conclave findings source list'")
			default:
				cluster, err = cli.Connect(c)
			}
			return err
		},
		after: func(c *cobra.Command, r *scan.Result) error {
			if cluster == nil {
				return nil
			}
			report, err := reportOf(c, r)
			if err != nil {
				return err
			}
			if err := cluster.Findings().Report(c.Context(), *source, report); err != nil {
				return fmt.Errorf("cannot report the findings: %w", err)
			}
			c.PrintErr(reportedText(*source, report)) // standard output may be JSON or SARIF
			return nil
		},
	}
}

func reportedText(source string, r *conclavev1.FindingReport) cli.Line {
	text := fmt.Sprintf("Reported %s to the source %s.", cli.Plural(len(r.Findings), "finding"), source)
	if !r.Complete {
		text += " The report is partial, so it closes no earlier finding."
	}
	return cli.Line(text)
}

func reportOf(c *cobra.Command, r *scan.Result) (*conclavev1.FindingReport, error) {
	scope := r.Scope
	report := &conclavev1.FindingReport{
		Kind: scope.Kind, Settings: settingsOf(c, scope),
		Complete: r.Complete() && !scope.Baseline && scope.Range == "" && scope.Kind != scan.KindStaged && scope.Kind != scan.KindStdin,
	}
	switch scope.Kind {
	case scan.KindImage:
		report.Target = reportable(scope.Paths[0])
	case scan.KindFiles, scan.KindHost:
		patterns, _ := c.Flags().GetStringArray("exclude")
		for _, path := range scope.Excluded {
			if !slices.ContainsFunc(patterns, func(p string) bool { return filepath.ToSlash(p) == path }) { // a mount point
				report.Excluded = append(report.Excluded, reportable(path))
			}
		}
		for _, path := range scope.Paths {
			report.Paths = append(report.Paths, reportable(path))
		}
		if slices.ContainsFunc(scope.Paths, func(path string) bool { return filepath.IsAbs(filepath.FromSlash(path)) }) {
			host, err := os.Hostname()
			if err != nil {
				return nil, fmt.Errorf("cannot name this host in the report: %w", err)
			}
			report.Target = reportable(host)
		}
	}
	for i := range r.Findings {
		found, machine := reported(&r.Findings[i]), report.Target
		if scope.Kind == scan.KindImage {
			machine = ""
		}
		for _, a := range r.Findings[i].Accounts {
			found.Accounts = append(found.Accounts, logins.AccountOn(machine, a))
		}
		report.Findings = append(report.Findings, found)
	}
	return report, nil
}

// settingsOf identifies the flags that change what a scan finds. It is empty for the defaults.
func settingsOf(c *cobra.Command, scope scan.Scope) string {
	var set []string
	for _, name := range []string{"archive-depth", "config", "decode-depth", "exclude", "ignore-file", "rules-only"} {
		if f := c.Flags().Lookup(name); f.Changed {
			set = append(set, name+"="+f.Value.String())
		}
	}
	if len(scope.Resolved) > 0 { // the same flags exclude other files in another working directory
		set = append(set, slices.Sorted(maps.Values(scope.Resolved))...)
	}
	if len(set) == 0 {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q", set)))
}

func reported(f *scan.Finding) *conclavev1.ReportedFinding {
	out := &conclavev1.ReportedFinding{Class: f.Class, Place: &conclavev1.FindingPlace{
		Path: reportable(f.Path), Line: uint32(max(f.Line, 0)), Commit: reportable(f.Commit), Layer: reportable(f.Layer), Rule: reportable(f.Rule), WorldReadable: f.WorldReadable,
	}}
	if value := f.Value.Expose(); len(value) > 0 {
		digest := fingerprint.Digest(value)
		out.Digest, out.PublicKeySha256 = digest[:], fingerprint.PublicKeyOf(value)
	}
	return out
}

// reportable makes a name one printable line within the server's limit, so that one odd file name
// does not fail a whole report.
func reportable(name string) string {
	name = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, name)
	if len(name) > 1024 {
		name = strings.ToValidUTF8(name[:1021], "") + "..."
	}
	return name
}
