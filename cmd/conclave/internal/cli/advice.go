package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/internal/advice"
)

// Addressed adds the command's explicit --context and --namespace to the commands that a text
// suggests, because a server cannot know them. Warnings and errors get them automatically. The text
// must have no values of secrets.
func Addressed(c *cobra.Command, text string) string {
	for _, name := range []string{"context", "namespace"} {
		if f := c.Flag(name); f != nil && f.Changed && f == c.Root().PersistentFlags().Lookup(name) {
			text = advice.WithFlag(text, name, f.Value.String())
		}
	}
	return text
}

// Advicef is Linef for a result that suggests commands.
func Advicef(c *cobra.Command, format string, args ...any) Line {
	return Line(Addressed(c, fmt.Sprintf(format, args...)))
}

// CommandLine is Addressed for one command. It also names the context of CONCLAVE_CONTEXT, because
// the next step of an operator is often taken in another terminal.
func CommandLine(c *cobra.Command, command string) string {
	line := "conclave " + command
	if name := ContextName(c); name != "" {
		line = advice.WithFlag(line, "context", name)
	}
	return Addressed(c, line)
}
