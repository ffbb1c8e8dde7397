package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// allCommands returns the whole tree as it is at run time, each command before its subcommands.
func allCommands() (all []*cobra.Command) {
	root := rootCommand()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	root.InitDefaultVersionFlag()
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		all = append(all, c)
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(root)
	return all
}

var oneShellWord = regexp.MustCompile(`^ *(--[\w-]+ +)?('[^']*'|"[^"]*"|\S)+( \\)?$`)

func TestHelpFitsEightyColumns(t *testing.T) {
	t.Parallel()
	for _, c := range allCommands() {
		c.InitDefaultHelpFlag()
		for l := range strings.SplitSeq(cli.HelpText(c), "\n") {
			// A single shell word, such as a quoted SQL statement, cannot be wrapped.
			if len(l) > 80 && !oneShellWord.MatchString(l) {
				t.Errorf("%s: %d columns: %s", c.CommandPath(), len(l), l)
			}
		}
	}
}
