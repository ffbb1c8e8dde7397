//go:build linux

package main

import (
	"cmp"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// The commands and flags of 0.4.0 that the help now shows under another name.
var (
	renamedCommands = map[string]string{
		"app remove": "app delete", "audit sink add": "audit sink create", "audit sink remove": "audit sink delete",
		"lease lookup": "lease show", "namespace read": "namespace show", "policy read": "policy show",
		"sync add": "sync create", "sync remove": "sync delete", "token explain": "token show",
	}
	renamedFlags = map[string]string{
		"addr": "url", "address": "addr", "ca-cert": "ca", "endpoint": "url", "file": "out", "for": "ttl", "save": "out",
		"config": "env", "environment": "env", "output-file": "out", "project": "service", "app": "service",
		"reveal": "show", "show-values": "show", "values": "show",
	}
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

func TestReleasedCommandsAndFlagsResolve(t *testing.T) {
	for _, name := range []string{"VAULT_ADDR", "VAULT_CACERT", "VAULT_NAMESPACE"} { // they are defaults of flags
		t.Setenv(name, "")
	}
	root, released := allCommands()[0], map[string][]string{}
	for line := range strings.Lines(string(must(os.ReadFile("testdata/commands-0.4.0.tsv")))) {
		if line, ok := strings.CutPrefix(strings.TrimSuffix(line, "\n"), "conclave"); ok {
			row := strings.Split(line, "\t")
			released[strings.TrimSpace(row[0])] = row[1:]
		}
	}
	if len(released) < 409 {
		t.Fatalf("read only %d commands", len(released))
	}
	for path, row := range released {
		c := lookup(root, path)
		if want := cmp.Or(renamedCommands[path], path); c == nil || cli.Path(c) != want {
			t.Errorf("%q does not run %q", path, want)
			continue
		}
		for alias := range strings.FieldsSeq(row[0]) {
			if lookup(c.Parent(), alias) != c {
				t.Errorf("%s has lost its alias %s", path, alias)
			}
		}
		checkReleasedFlags(t, c, row[2:])
		if row[1] == "group" {
			continue
		}
		for _, n := range row[1] {
			if err := c.ValidateArgs(slices.Repeat([]string{"x"}, int(n-'0'))); err != nil {
				t.Errorf("%s rejects %c arguments: %v", path, n, err)
			}
		}
		for _, sub := range c.Commands() {
			if row[1] != "0" && (released[cli.Path(sub)] == nil || len(sub.Aliases) > 0) {
				t.Errorf("%s shadows an argument of %s", sub.NameAndAliases(), path)
			}
		}
	}
}

func checkReleasedFlags(t *testing.T, c *cobra.Command, flags []string) {
	c.InheritedFlags() // adds them to Flags
	cli.AcceptFlagAliases(c)
	for _, want := range flags {
		name, _, _ := strings.Cut(want, "|")
		f := c.Flags().Lookup(name)
		if f != nil { // a new shorthand breaks nothing
			want = strings.Replace(want, name+"||", name+"|"+f.Shorthand+"|", 1)
		}
		if f == nil || f.Name != name && f.Name != renamedFlags[name] {
			t.Errorf("%s has lost --%s", c.CommandPath(), name)
		} else if got := strings.Join([]string{name, f.Shorthand, f.Value.Type(), f.DefValue, f.NoOptDefVal}, "|"); got != want {
			t.Errorf("%s has the flag %s, want %s", c.CommandPath(), got, want)
		}
	}
}

// In 0.4.0, a word that is now a verb could be the name of an object.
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
	if leaves > 352 || len(cli.Overview) > 7 {
		t.Errorf("the help has %d commands, and %d on its first page; want at most 352 and 7", leaves, len(cli.Overview))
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
