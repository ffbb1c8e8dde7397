package dotenv

import (
	"fmt"
	"slices"
	"strings"
)

// Matches reports whether a name fits a pattern, in which * stands for any text.
func Matches(pattern, name string) bool {
	parts := strings.Split(pattern, "*")
	rest, ok := strings.CutPrefix(name, parts[0])
	if len(parts) == 1 || !ok {
		return name == pattern
	}
	for _, part := range parts[1 : len(parts)-1] {
		if _, rest, ok = strings.Cut(rest, part); !ok {
			return false
		}
	}
	return strings.HasSuffix(rest, parts[len(parts)-1])
}

// MatchesAny is Matches for several patterns.
func MatchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return Matches(pattern, name) })
}

// Select returns the names that fit a pattern. It fails if a pattern selects none, which is usually
// a typo.
func Select(names, patterns []string) ([]string, error) {
	for _, pattern := range patterns {
		if !slices.ContainsFunc(names, func(name string) bool { return Matches(pattern, name) }) {
			return nil, fmt.Errorf("no variable matches %.80q", pattern)
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !MatchesAny(patterns, name) }), nil
}
