package main

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func TestHintsNameCommandsThatExist(t *testing.T) {
	t.Parallel()
	for wrong, right := range cli.CommandHints {
		for text, exists := range map[string]bool{wrong: false, right: true} {
			words := strings.Fields(strings.ReplaceAll(text, "|", " "))[1:]
			c, rest, err := rootCommand().Find(words)
			if found := err == nil && (!c.HasSubCommands() || len(rest) == 0); found != exists {
				t.Errorf("%s: exists is %v", text, found)
			}
		}
	}
}
