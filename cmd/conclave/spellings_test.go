//go:build linux

package main

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// lookup returns the command that all words name, or nil.
func lookup(root *cobra.Command, words ...string) *cobra.Command {
	if c, rest, err := root.Find(strings.Fields(strings.Join(words, " "))); err == nil && len(rest) == 0 {
		return c
	}
	return nil
}

func visible(c *cobra.Command) bool {
	return !c.HasParent() || c.IsAvailableCommand() && visible(c.Parent())
}

// A verb can also be the name of an object.
func TestReleasedArgumentsKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	playInCluster(t, "testdata/script/loss/arguments.txtar")
}

func TestCommandsAreRegular(t *testing.T) {
	t.Parallel()
	// Members and environments have add and remove. Values have get and set, or Vault's words.
	irregular := regexp.MustCompile(`^((team|team env|app identity|operator|operator seals|access review) (add|remove)|(kv|kv metadata|env) (get|put)|policy write|read|write)$`)
	// These flags mean something else than the flag that their name is an alias of.
	distinct := []string{"format", "team", "values", "version"}
	leaves := 0
	for _, c := range allCommands()[1:] {
		for _, name := range append([]string{c.Name()}, c.Aliases...) {
			if lookup(c.Parent(), name) != c {
				t.Errorf("%s shares the name %s with another command", c.CommandPath(), name)
			}
		}
		if !visible(c) || c.Parent().Name() == "completion" {
			continue
		}
		if !c.HasAvailableSubCommands() {
			leaves++
		}
		if verb := cli.Verb(c.Name()); verb != "" && verb != c.Name() && !irregular.MatchString(cli.Path(c)) {
			t.Errorf("%s should be named %s", c.CommandPath(), verb)
		}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			for _, a := range cli.FlagAliases {
				if a.In == nil && slices.Contains(a.Aliases, f.Name) && !slices.Contains(distinct, f.Name) {
					t.Errorf("--%s of %s should be named --%s", f.Name, c.CommandPath(), a.Flag)
				}
			}
		})
	}
	if leaves > 355 || len(cli.Overview) > 7 {
		t.Errorf("the help has %d commands, and %d on its first page; want at most 355 and 7", leaves, len(cli.Overview))
	}
}

func TestSpellingsNameCommandsThatExist(t *testing.T) {
	t.Parallel()
	root, paths := rootCommand(), slices.Collect(maps.Keys(cli.Aliases))
	for hidden, taught := range cli.Hidden {
		paths = append(paths, hidden, taught)
	}
	for _, a := range cli.FlagAliases {
		paths = append(paths, a.In...)
	}
	for _, o := range cli.Overview {
		for use := range strings.SplitSeq(o.Uses, ", ") {
			paths = append(paths, o.Name+" "+use)
		}
	}
	words := regexp.MustCompile(`^( ?[a-z][a-z-]*)*`)
	for _, path := range paths {
		path = words.FindString(path)
		if c := lookup(root, path); c == nil || cli.Path(c) != path {
			t.Errorf("no command is named %q", path)
		}
	}
}
