//go:build linux

package main

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/testsupport/upgradesteps"
)

// releasedNames has a line for each command of the previous release, including the hidden ones: its
// path, a tab, and its aliases and flags. Record it at a release's commit with -record-names.
const releasedNames = "testdata/released-names.tsv"

var recordNames = flag.Bool("record-names", false, "record the names of this tree as those of a release")

func TestCommandLineOfTheRelease(t *testing.T) {
	t.Parallel()
	if *recordNames {
		if err := os.WriteFile(releasedNames, []byte(listNames()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range unlistedRemovals(string(must(os.ReadFile(releasedNames))), upgradesteps.Read(t)) {
		t.Errorf("`%s` no longer works; restore it, or name it under \"Upgrade steps\" in CHANGELOG.md", name)
	}

	const release = "kv get\tread fetch --field --gone -o -Z\nkv old\t\nkv old list\tls --all\nkv put\t--lost\n"
	for steps, want := range map[upgradesteps.Steps][]string{
		"`kv` and `--gone`": {"kv fetch", "kv get --gone", "kv get -Z", "kv old", "kv put --lost"},
		"`kv fetch`, `kv get --gone`, `kv get -Z`, `kv old` and `kv --lost`": nil,
	} {
		if got := unlistedRemovals(release, steps); !slices.Equal(got, want) {
			t.Errorf("with the steps %s, the removals %q fail; want %q", steps, got, want)
		}
	}
}

// unlistedRemovals returns the released names that neither resolve nor have an upgrade step.
func unlistedRemovals(released string, steps upgradesteps.Steps) (removed []string) {
	root := allCommands()[0]
	for line := range strings.Lines(released) {
		path, names, _ := strings.Cut(line, "\t")
		c, parent := lookup(root, path), parentOf(path)
		if c == nil {
			if lookup(root, parent) != nil && !steps.Names(path) { // a group's step covers its commands
				removed = append(removed, path)
			}
			continue
		}
		acceptAllFlags(c)
		for name := range strings.FieldsSeq(names) {
			if strings.HasPrefix(name, "-") {
				if !hasFlag(c, name) && !namesFlag(steps, path, name) {
					removed = append(removed, strings.TrimSpace(path+" "+name))
				}
			} else if alias := strings.TrimSpace(parent + " " + name); lookup(root, alias) != c && !steps.Names(alias) {
				removed = append(removed, alias)
			}
		}
	}
	return removed
}

func parentOf(path string) string { return path[:max(strings.LastIndex(path, " "), 0)] }

// namesFlag accepts a step for the flag of a command, or of one of its groups.
func namesFlag(steps upgradesteps.Steps, path, flag string) bool {
	parent := parentOf(path)
	return steps.Names(strings.TrimSpace(path+" "+flag)) || parent != "" && namesFlag(steps, parent, flag)
}

func acceptAllFlags(c *cobra.Command) {
	c.InheritedFlags() // adds them to Flags
	cli.AcceptFlagAliases(c)
}

func hasFlag(c *cobra.Command, written string) bool {
	if name, isLong := strings.CutPrefix(written, "--"); isLong {
		return c.Flags().Lookup(name) != nil
	}
	return c.Flags().ShorthandLookup(written[1:]) != nil
}

func listNames() string {
	var text strings.Builder
	for _, c := range allCommands() {
		names := slices.Clone(c.Aliases)
		var own []*pflag.Flag
		c.LocalFlags().VisitAll(func(f *pflag.Flag) { own = append(own, f) })
		acceptAllFlags(c)
		for _, f := range own {
			names = append(names, "--"+f.Name)
			if f.Shorthand != "" {
				names = append(names, "-"+f.Shorthand)
			}
		}
		for _, a := range cli.FlagAliases {
			for _, alias := range a.Aliases {
				if f := c.Flags().Lookup(alias); slices.Contains(own, f) && f.Name == a.Flag {
					names = append(names, "--"+alias)
				}
			}
		}
		text.WriteString(cli.Path(c) + "\t" + strings.Join(names, " ") + "\n")
	}
	return text.String()
}
