package policy

import (
	"strings"
	"unicode/utf8"
)

// EncodingAdvice is the warning for a string that contains U+FFFD. JSON encoders and decoders put
// that character in place of bytes that are not UTF-8, often before the policy reaches the server.
const EncodingAdvice = "a string contains the replacement character U+FFFD, so the original characters were probably lost; save the policy as UTF-8, and write it again"

// lineOfReplacement returns the first line with U+FFFD in a key or value, or 0.
func lineOfReplacement(v value) int {
	if strings.ContainsRune(v.text, utf8.RuneError) {
		return v.line
	}
	for _, element := range v.list {
		if line := lineOfReplacement(element); line > 0 {
			return line
		}
	}
	for _, it := range v.items {
		if strings.ContainsRune(it.key, utf8.RuneError) {
			return it.line
		}
		if line := lineOfReplacement(it.value); line > 0 {
			return line
		}
	}
	return 0
}
