package main

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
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

func TestHelpFitsEightyColumns(t *testing.T) {
	t.Parallel()
	for _, c := range allCommands() {
		c.InitDefaultHelpFlag()
		for l := range strings.SplitSeq(helpText(c), "\n") {
			// A single shell word, such as a quoted SQL statement, cannot be wrapped.
			if len(l) > 80 && len(exampleWord.FindAllString(strings.TrimSuffix(l, `\`), -1)) > 1 {
				t.Errorf("%s: %d columns: %s", c.CommandPath(), len(l), l)
			}
		}
	}
}

func TestWrappedExamplesKeepTheirWords(t *testing.T) {
	t.Parallel()
	got := fillExamples(`  conclave breakglass order group=ci environment=production --do revoke --reason 'the runner was compromised' schedule='0 3 * * SAT' --incident INC-42   # a comment`)
	want := `  # a comment
  conclave breakglass order group=ci environment=production --do revoke \
    --reason 'the runner was compromised' schedule='0 3 * * SAT' \
    --incident INC-42
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
