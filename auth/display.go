package auth

import (
	"strings"
	"unicode"
)

// Display makes a name that was given from outside fit for terminals and logs.
func Display(name string) string {
	shown := []rune(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, name))
	for len(string(shown)) > 128 {
		shown = shown[:len(shown)-1]
	}
	return string(shown)
}
