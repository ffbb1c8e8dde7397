package env

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// usualEnvironments maps the words that file names use for an environment to one spelling.
var usualEnvironments = map[string]string{
	"dev": "dev", "develop": "dev", "development": "dev", "local": "dev",
	"staging": "staging", "stage": "staging", "stg": "staging",
	"prod": "prod", "production": "prod", "prd": "prod", "live": "prod",
	"preprod": "preprod", "test": "test", "testing": "test", "qa": "qa", "uat": "uat",
}

// checkFileName keeps the values of a file such as .env.production from reaching another
// environment by default, whose readers could then see them in its history even after a correction.
func (t *target) checkFileName(file string) error {
	suggested := suggestedEnvironment(filepath.Base(file), t.Environment, t.environments)
	if suggested == "" || t.c.Flags().Changed("env") {
		return nil
	}
	return cli.Usagef("the name of %s suggests the environment %s; add --env %[2]s, or --env %s to store its values in %s", cli.Printable(file), cli.Printable(suggested), t.Environment, t)
}

// suggestedEnvironment returns the environment that a file's name suggests, or "" if it suggests
// none or the selected one.
func suggestedEnvironment(fileName, selected string, existing []string) string {
	words, selectedWords := environmentWords(fileName), environmentWords(selected)
	longest := ""
	for _, name := range append([]string{selected}, existing...) {
		nameWords := environmentWords(name)
		if containsAll(words, nameWords) && len(nameWords) > len(environmentWords(longest)) {
			longest = name
		}
	}
	if longest == selected {
		return ""
	}
	if longest != "" {
		return longest
	}
	for _, word := range words {
		if usualEnvironments[word] != "" && !slices.Contains(selectedWords, word) {
			return word
		}
	}
	return ""
}

// environmentWords splits a name, and normalizes the usual words for environments. "local" stands
// for dev only if no other such word precedes it, because .env.production.local is for production.
func environmentWords(name string) (words []string) {
	hasUsual := false
	for _, word := range strings.Fields(nameSeparators.ReplaceAllString(strings.ToLower(name), " ")) {
		if word == "local" && hasUsual {
			continue
		}
		if usual := usualEnvironments[word]; usual != "" {
			word, hasUsual = usual, true
		}
		words = append(words, word)
	}
	return words
}

func containsAll(words, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(word string) bool { return !slices.Contains(words, word) })
}
