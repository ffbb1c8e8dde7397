package access

import (
	"strings"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// printableLines escapes what another user's text could hide on a terminal.
func printableLines(text string) cli.Line {
	lines := strings.Split(strings.TrimSuffix(strings.NewReplacer("\t", "    ", "\r\n", "\n").Replace(text), "\n"), "\n")
	for i := range lines {
		lines[i] = cli.Printable(lines[i])
	}
	return cli.Line(strings.Join(lines, "\n"))
}
