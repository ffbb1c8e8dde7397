package scan

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/scan"
)

// The files that the root of a repository can have. Only the first configuration is used.
var (
	configFiles = []string{".gitleaks.toml", ".infisical-scan.toml"}
	ignoreFiles = []string{".conclaveignore", ".gitleaksignore", ".infisicalignore"}
)

// existing returns the paths of those names that a directory has.
func existing(dir string, names ...string) (paths []string) {
	for _, name := range names {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil && dir != "" {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// rootOf returns the Git work tree that contains a path. A copy without .git, such as a source
// archive, is recognized by its settings. The result is empty outside a repository.
func rootOf(path string) string {
	path, err := filepath.Abs(path)
	if err != nil {
		return ""
	}
	for dir := path; ; dir = filepath.Dir(dir) {
		if existing(dir, ".git") != nil {
			return dir
		}
		if dir == filepath.Dir(dir) {
			break
		}
	}
	for _, dir := range []string{path, "."} {
		if existing(dir, slices.Concat(configFiles, ignoreFiles)...) != nil {
			return dir
		}
	}
	return ""
}

// options reads the flags, and the settings of the repository.
func options(c *cobra.Command, paths []string) (o scan.Options, err error) {
	flags, root := c.Flags(), ""
	if kindOf(c, paths) != scan.KindHost { // any user of a server could plant settings that hide findings
		root = rootOf(cmp.Or(append(slices.Clone(paths), ".")...))
	}
	depth := func(flag string) int {
		if n, err := flags.GetUint(flag); err != nil || n > 0 {
			return int(min(n, 100))
		}
		return -1
	}
	rate, _ := flags.GetUint("rate")
	o = scan.Options{
		Ignore: new(scan.Ignore), RulesOnly: isSet(c, "rules-only"), BytesPerSecond: int64(min(rate, 1<<30)) << 20,
		DecodeDepth: depth("decode-depth"), ArchiveDepth: depth("archive-depth"),
	}
	o.Exclude, _ = flags.GetStringArray("exclude")
	if isSet(c, "show-skipped") {
		o.OnSkip = func(path, reason string) { c.PrintErrf("Skipped %s: %s\n", cli.Printable(path), reason) }
	}
	if config := cmp.Or(append([]string{text(c, "config")}, existing(root, configFiles...)...)...); config != "" {
		if o.Config, err = scan.LoadConfig(config); err != nil {
			return o, err
		}
	}
	named, _ := flags.GetStringArray("ignore-file")
	for _, file := range append(existing(root, ignoreFiles...), named...) {
		if err := o.Ignore.AddFile(file); err != nil {
			return o, err
		}
	}
	if baseline := text(c, "baseline"); baseline != "" {
		err = o.Ignore.AddBaseline(baseline)
	}
	return o, err
}
