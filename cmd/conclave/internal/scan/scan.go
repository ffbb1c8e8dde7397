// Package scan has the commands that find plaintext secrets.
package scan

import (
	"cmp"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/scan"
)

// exitFindings is the exit code of a complete scan that has found secrets.
const exitFindings = 3

// extension adds work with a cluster to a scan. Either function can be nil.
type extension struct {
	before func(c *cobra.Command, o *scan.Options) error
	// after runs once the result is printed.
	after func(c *cobra.Command, r *scan.Result) error
}

// Command returns `conclave scan`.
func Command() *cobra.Command {
	c := &cobra.Command{
		Use:   "scan [PATH...]",
		Short: "Find plaintext secrets in files, Git history and images",
		Long: `Find plaintext secrets in files, Git history and container images. The scan
needs no cluster, and no output contains a secret value.

PATH is a file, a directory or an archive, and defaults to the current
directory. "-" is standard input. With --git or --staged, PATH is a repository.

The root of a repository can have rules in .gitleaks.toml, and ignore entries in
.conclaveignore or .gitleaksignore.

Exit codes: 0 no secrets, 3 secrets found, 2 the scan is incomplete. A scan is
incomplete if it cannot read a file, or if a shallow clone lacks commits. Accept
that with --allow-incomplete, or leave out the file with --exclude.`,
		Example: `  conclave scan
  conclave scan --git --range origin/main..HEAD --format sarif
  conclave scan --host /etc /home /srv
  conclave scan --image app.tar`,
		Args: cobra.ArbitraryArgs,
	}
	flags := c.Flags()
	flags.Bool("git", false, "scan the history of a repository")
	flags.String("range", "", "scan only these `commits` of the history, such as main..HEAD")
	flags.Bool("staged", false, "scan the changes that are staged for the next commit")
	flags.Bool("pre-commit", false, "for the pre-commit framework: act as --staged if every PATH is staged")
	flags.String("image", "", "scan an `image`: a file from docker save, an OCI layout or a registry reference")
	flags.Bool("host", false, "scan a server: stay on each PATH's file system, and include dependency directories and weak passwords")
	flags.String("format", "", "print `sarif`, or ignore for the entries of an ignore file")
	flags.String("config", "", "`file` with rules in the format of gitleaks")
	flags.StringArray("ignore-file", nil, "additional `file` with ignore entries; repeatable")
	flags.String("baseline", "", "hide the findings in this JSON `report` of Conclave or gitleaks")
	flags.StringArray("exclude", nil, "leave out paths that match a `pattern`, such as '*.log'; repeatable")
	flags.Bool("show-skipped", false, "name each path that is left out on purpose")
	flags.Bool("rules-only", false, "use only the gitleaks rules, without Conclave's own detectors")
	flags.Uint("decode-depth", scan.DefaultDecodeDepth, "`layers` of base64, hex and URL encoding to decode")
	flags.Uint("archive-depth", scan.DefaultArchiveDepth, "`layers` of archives and compression to open")
	flags.Uint("rate", 0, "read at most this many `MiB` per second")
	cli.WithAllowIncomplete(c, "exit with code 0 or 3 although a part was not scanned")

	extensions := []extension{withKnown(c), withReport(c)}
	c.AddCommand(installHookCommand(), importCommand(), adoptCommand())
	c.RunE = func(c *cobra.Command, paths []string) error { return runWith(c, paths, extensions) }
	return c
}

func runWith(c *cobra.Command, paths []string, extensions []extension) error {
	if isSet(c, "pre-commit") {
		staged, err := areStaged(paths)
		if err != nil {
			return err
		}
		if staged {
			paths = nil
			cli.Must(c.Flags().Set("staged", "true"))
		}
	}
	if err := checkFlags(c, paths); err != nil {
		return err
	}
	o, err := options(c, paths)
	if err != nil {
		return err
	}
	for _, e := range extensions {
		if e.before != nil {
			if err := e.before(c, &o); err != nil {
				return err
			}
		}
	}
	result, err := run(c, o, paths)
	if err == nil {
		err = show(c, result)
	}
	for _, e := range extensions {
		if err == nil && e.after != nil {
			err = e.after(c, result)
		}
	}
	switch {
	case err != nil:
		return err
	case !result.Complete() && !cli.AllowsIncomplete(c):
		return errors.New("fix what was not scanned, leave it out with --exclude, or accept that with --allow-incomplete")
	case !result.Complete() && result.Files == 0:
		return errors.New("nothing was scanned, which --allow-incomplete does not accept; see the reasons above")
	case len(result.Findings) > 0:
		return cli.ExitCode(exitFindings)
	}
	return nil
}

func isSet(c *cobra.Command, flag string) bool {
	set, _ := c.Flags().GetBool(flag)
	return set
}

func text(c *cobra.Command, flag string) string {
	value, _ := c.Flags().GetString(flag)
	return value
}

// kindsOf returns the kinds of sources that the command line selects.
func kindsOf(c *cobra.Command, paths []string) (kinds []string) {
	for kind, selected := range map[string]bool{
		scan.KindGit:    isSet(c, "git") || c.Flags().Changed("range"),
		scan.KindStaged: isSet(c, "staged"),
		scan.KindImage:  c.Flags().Changed("image"),
		scan.KindHost:   isSet(c, "host"),
		scan.KindStdin:  slices.Contains(paths, "-"),
	} {
		if selected {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

func kindOf(c *cobra.Command, paths []string) string {
	return cmp.Or(append(kindsOf(c, paths), scan.KindFiles)...)
}

func checkFlags(c *cobra.Command, paths []string) error {
	switch kind, format := kindOf(c, paths), text(c, "format"); {
	case len(kindsOf(c, paths)) > 1:
		return cli.Usagef(`choose one source: --git, --staged, --image, --host or "-"`)
	case slices.Contains(paths, ""):
		return cli.Usagef("a PATH is empty")
	case c.Flags().Changed("range") && text(c, "range") == "":
		return cli.Usagef("--range is empty; omit it to scan the whole history")
	case kind == scan.KindImage && (len(paths) > 0 || text(c, "image") == ""):
		return cli.Usagef("--image takes one image and no PATH")
	case kind == scan.KindHost && len(paths) == 0:
		return cli.Usagef("--host needs the paths to scan, such as /etc /home")
	case kind != scan.KindFiles && kind != scan.KindHost && len(paths) > 1:
		return cli.Usagef(`--git, --staged and "-" take no further PATH`)
	case format != "" && format != "sarif" && format != "ignore":
		return cli.Usagef("--format must be sarif or ignore; for JSON, use -o json")
	case format != "" && c.Flags().Changed("output"):
		return cli.Usagef("choose either --format or -o")
	}
	return nil
}

// run scans the source that the command line selects.
func run(c *cobra.Command, o scan.Options, paths []string) (*scan.Result, error) {
	stop := showProgress(&o)
	defer stop()
	scanner, err := scan.New(o)
	if err != nil {
		return nil, err
	}
	kind, ctx := kindOf(c, paths), c.Context()
	if len(paths) == 0 {
		paths = []string{"."}
	}
	switch kind {
	case scan.KindGit:
		return scanner.Git(ctx, paths[0], text(c, "range"))
	case scan.KindStaged:
		return scanner.Staged(ctx, paths[0])
	case scan.KindImage:
		return scanner.Image(ctx, text(c, "image"))
	case scan.KindHost:
		return scanner.Host(ctx, paths...)
	case scan.KindStdin:
		return scanner.Reader(ctx, "(standard input)", c.InOrStdin())
	}
	return scanner.Files(ctx, rootOf(paths[0]), paths...)
}
