package main

import (
	"strings"
	"testing"
)

func TestHintsNameCommandsThatExist(t *testing.T) {
	t.Parallel()
	for wrong, right := range elsewhere {
		for text, exists := range map[string]bool{wrong: false, right: true} {
			words := strings.Fields(strings.ReplaceAll(text, "|", " "))[1:]
			c, rest, err := rootCommand().Find(words)
			if found := err == nil && (!c.HasSubCommands() || len(rest) == 0); found != exists {
				t.Errorf("%s: exists is %v", text, found)
			}
		}
	}
}
