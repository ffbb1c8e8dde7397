package kv

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// dependentsOf is for questions, and so returns none without a terminal. If the request fails, the
// server still warns after the change.
func dependentsOf(c *cobra.Command, name string) *conclavev1.Readers {
	out := new(conclavev1.Readers)
	mount, rest := cli.SplitPath(c, name)
	if cli.HasYes(c) || !cli.Interactive() || strings.Count(rest, "/") < 3 {
		return out
	}
	if cluster, err := cli.Connect(c); err == nil { // the command's context could request an approval
		_ = cli.Request(context.Background(), cluster, "read", "sys/readers/"+cli.TrimSlash(mount)+"/data/"+rest, map[string]int{"limit": 1}, out)
	}
	return out
}

// confirmLoss asks before a secret loses fields that services refer to. A nil loses
// selects all fields.
func confirmLoss(c *cobra.Command, name string, loses func(field string) bool) error {
	return confirmBreak(c, reference.WouldBreak(dependentsOf(c, name), loses))
}

func confirmBreak(c *cobra.Command, effect string) error {
	if effect == "" {
		return nil
	}
	return cli.Confirm(c, "%s", cli.Printable(effect))
}

// tellDependents names the services that need a secret, before a command's own question.
func tellDependents(c *cobra.Command, name string) {
	if effect := reference.WouldBreak(dependentsOf(c, name), nil); effect != "" {
		cli.Warn(c, "without "+name+", "+effect)
	}
}

// leavesScope reports whether the flags give a secret labels that references reject.
func leavesScope(c *cobra.Command, name string) bool {
	label := func(flag string) *string {
		if !c.Flags().Changed(flag) {
			return nil
		}
		return new(c.Flags().Lookup(flag).Value.String())
	}
	_, rest := cli.SplitPath(c, name)
	return reference.LeavesScope(rest, label("owner"), label("env"))
}

// absentFrom selects the fields that a new value lacks.
func absentFrom[V any](kept map[string]V) func(string) bool {
	return func(field string) bool { _, has := kept[field]; return !has }
}
