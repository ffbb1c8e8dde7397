// Package redact removes recognizable credentials from text that is about to be logged or sent in
// an event: private keys, own and imported tokens, and the passwords of connection strings.
package redact

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	// minCredential is the length of the shortest token. Keys are longer.
	minCredential = 28
	// lookahead bounds the work of Truncate for a long text.
	lookahead = 16 << 10
)

var (
	ownToken   = lazyregexp.New(`(cv[sbpa]_|cjt_|cv-enroll\.|cv-invite\.|conclave-g\d+-s\d+-)[\w-]{30,}|(whsec_)[\w+/=]{30,}|(hvs\.)[\w-]{24,}`)
	endsInPath = lazyregexp.New(`^[^\s=:?]*/[\w.-]+=$`)
)

// Text returns the text without credentials. Redacting the result again does not change it.
func Text(text string) string {
	isTooShort := len(text) < minCredential && strings.IndexByte(text, ':') < 0 && strings.IndexByte(text, '=') < 0
	if isTooShort || inject.Off("redaction") {
		return text
	}
	return passwords(tokens(privateKeys(text)))
}

// Truncate redacts a text and then shortens it to limit bytes and "...". In the opposite order, a
// credential could lose the part by which it is recognized.
func Truncate(text string, limit int) (short string, truncated bool) {
	window := text[:min(len(text), limit+lookahead)]
	if short = Text(window); len(short) <= limit && len(window) == len(text) {
		return short, false
	}
	return strings.ToValidUTF8(short[:min(len(short), limit)], "") + "...", true
}

// Join redacts items and joins as many as fit in limit bytes. The space in the separator keeps
// several items from looking like one URL, which would hide the items in between.
func Join(items []string, limit int) (list string, truncated bool) {
	var b strings.Builder
	for i, item := range items {
		if i > 0 {
			b.WriteString(", ")
		}
		item, long := Truncate(item, limit)
		if long || b.Len()+len(item) > limit {
			return b.String() + "...", true
		}
		b.WriteString(item)
	}
	return b.String(), false
}

// digest keeps paths distinct, so that a name that looks like a credential hides no access.
func digest(credential string) string {
	sum := sha256.Sum256([]byte(credential))
	return "sha256:" + hex.EncodeToString(sum[:8])
}

func containsAny(text string, parts ...string) bool {
	for _, part := range parts {
		if strings.Contains(text, part) {
			return true
		}
	}
	return false
}

func tokens(text string) string {
	if !containsAny(text, "cv", "hvs.", "cjt_", "whsec_", "conclave-g") {
		return text
	}
	return ownToken.ReplaceAllStringFunc(text, func(token string) string {
		return ownToken.ReplaceAllString(token, "$1$2$3") + digest(token)
	})
}

// passwords searches each item of a list separately, and each string of a policy. A password that
// reached past one could hide the other items, or rules.
func passwords(text string) string {
	if dsn.Passwords(text) == nil {
		return text
	}
	isPolicy := strings.Contains(text, "capabilities")
	return eachPart(text, ", ", func(item string) string {
		if !isPolicy {
			return hide(item, false)
		}
		return eachPart(item, `"`, func(part string) string { return hide(part, true) })
	})
}

func eachPart(text, separator string, change func(string) string) string {
	parts := strings.Split(text, separator)
	for i, part := range parts {
		parts[i] = change(part)
	}
	return strings.Join(parts, separator)
}

func hide(text string, isPolicy bool) string {
	var b strings.Builder
	done := 0
	for _, p := range dsn.Passwords(text) {
		isRule := isPolicy && p.Spaced // as in denied_parameters
		if isRule || p.Text == dsn.Placeholder || isVersionOfPath(text[done:p.Start], p.Text) {
			b.WriteString(text[done:p.End])
		} else {
			b.WriteString(text[done:p.Start] + "hidden")
		}
		done = p.End
	}
	return b.String() + text[done:]
}

// isVersionOfPath recognizes PATH=VERSION, with which audit records name what a program has.
func isVersionOfPath(before, value string) bool {
	return endsInPath.MatchString(before) && strings.Trim(value, "0123456789") == ""
}
