package scan

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/version"
	"github.com/conclave-secrets/conclave/scan"
)

// show prints the findings to standard output, and what the scan has covered to standard error.
func show(c *cobra.Command, r *scan.Result) (err error) {
	switch text(c, "format") {
	case "sarif":
		err = r.WriteSARIF(c.OutOrStdout(), version.String())
	case "ignore":
		_, err = fmt.Fprint(c.OutOrStdout(), ignoreEntries(r))
	default:
		err = cli.Show(c, struct {
			*scan.Result
			Complete bool `json:"complete"`
		}{r, r.Complete()}, findingsTable(r).Or(cli.Sections{}))
	}
	for _, warning := range r.Warnings {
		cli.Warn(c, warning)
	}
	for _, gap := range r.Gaps {
		c.PrintErrf("Not scanned: %s: %s\n", cli.Printable(gap.Path), cli.Printable(gap.Reason))
	}
	c.PrintErrln(summary(r))
	if len(r.Findings) > 0 && r.Scope.Kind == scan.KindStaged && text(c, "format") == "" {
		c.PrintErrln("Remove each secret and stage the file again. To accept a false positive, run:\n  conclave scan --staged --format ignore >> .conclaveignore")
	}
	return err
}

func findingsTable(r *scan.Result) cli.Table {
	table := cli.NewTable("PATH", "LINE", "RULE", "CLASS", "COMMIT", "LAYER", "STORED AS", "OWNER", "MODE", "PACKAGE")
	for _, f := range r.Findings {
		mode, layer := f.Mode, strings.TrimPrefix(f.Layer, "sha256:")
		if f.WorldReadable {
			mode += " (readable by all)"
		}
		table.Add(f.Path, cli.FormatNonZero(f.Line), f.Rule, f.Class, f.Commit[:min(len(f.Commit), 12)], layer[:min(len(layer), 12)], f.Known, f.Owner, mode, f.Package)
	}
	return table
}

func ignoreEntries(r *scan.Result) string {
	var b strings.Builder
	seen := map[string]bool{}
	for _, f := range r.Findings {
		if entry := f.IgnoreEntry(); !seen[entry] {
			seen[entry] = true
			b.WriteString(entry + "\n")
		}
	}
	return b.String()
}

func summary(r *scan.Result) string {
	found := "no secrets"
	if len(r.Findings) > 0 {
		found = cli.Plural(len(r.Findings), "secret")
	}
	text := fmt.Sprintf("Found %s in %s (%s).", found, cli.Plural(int(r.Files), "file"), humanize.IBytes(uint64(r.Bytes)))
	if r.Ignored > 0 {
		text += fmt.Sprintf(" Ignored %s.", cli.Plural(r.Ignored, "finding"))
	}
	text += counts("Skipped", r.Skipped) + counts("Suppressed", r.Suppressed)
	if first := slices.IndexFunc(r.Findings, func(f scan.Finding) bool { return f.Package != "" }); first >= 0 {
		text += fmt.Sprintf("\nListed last: %s in unchanged package files. Such values are public, and matter only if a program uses one as a default password.", cli.Plural(len(r.Findings)-first, "finding"))
	}
	if !r.Complete() {
		text += fmt.Sprintf("\nThe scan is incomplete: %s could not be read in full.", cli.Plural(len(r.Gaps), "path"))
	}
	return text
}

func counts(title string, byReason map[string]int) string {
	var all []string
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		all = append(all, fmt.Sprintf("%s (%d)", reason, byReason[reason]))
	}
	if all == nil {
		return ""
	}
	return " " + title + ": " + strings.Join(all, ", ") + "."
}
