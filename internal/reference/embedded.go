package reference

import (
	"bytes"
	"slices"

	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// maxLine bounds the lines that are searched.
const maxLine = 8 << 10

var (
	// header names an HTTP header in a file, where it is rarely the header's value.
	header = lazyregexp.New(`(?i)[_.-]header$`)
	// assignment is a line of a .env, INI, YAML or JSON file, or a part of a connection string.
	assignment = lazyregexp.New(`^\s*(?:export |- )?["']?([\w.-]{1,64})["']?\s*[=:]\s*("(?:[^"\\]|\\.)*"|'[^']*'|[^=\s]\S*)`)
	// notCredential is a file's path, the start of a PEM block or nested value, or an empty one.
	notCredential = lazyregexp.New(`^(\.{0,2}/[\w/.-]+\.\w+|-----.*|[|>{\[][-\]}]?)$`)
	// placeholder is what a template has in place of a credential.
	placeholder = lazyregexp.New(`^(\{\{[ .\w]+\}\}|\$\{\w+\})$`)
)

// Embedded returns the credentials in a file or connection string, so that editing another part
// of the text does not pass for their replacement.
// It omits placeholders, and reports whether the text is a single URL that has nothing else.
func Embedded(text []byte) (found [][]byte, isTemplate bool) {
	for rest := text; ; {
		_, after, ok := bytes.Cut(rest, []byte("PRIVATE KEY-----"))
		if !ok {
			break
		}
		key, footer, _ := bytes.Cut(after, []byte("-----END"))
		_, rest, _ = bytes.Cut(footer, []byte("-----"))
		found = append(found, bytes.TrimSpace(key))
	}
	isFile := bytes.IndexByte(text, '\n') >= 0
	for line := range bytes.Lines(text) {
		if len(line) > maxLine || !bytes.ContainsAny(line, "=:") {
			continue
		}
		passwords := passwordsIn(line)
		found = append(found, passwords...)
		if isFile || bytes.IndexByte(line, ';') >= 0 {
			found = appendAssigned(found, line, len(passwords) > 0)
		}
	}
	had := len(found) > 0
	found = slices.DeleteFunc(found, isPlaceholder)
	return found, had && len(found) == 0 && !bytes.ContainsAny(text, "\n;")
}

// appendAssigned appends the values that a line assigns to the names of credentials.
func appendAssigned(found [][]byte, line []byte, hasPasswords bool) [][]byte {
	for part := range bytes.SplitSeq(line, []byte(";")) {
		m := assignment.FindSubmatch(part)
		if m == nil || !credentialName.Match(m[1]) || header.Match(m[1]) {
			continue
		}
		if hasPasswords && passwordsIn(part) != nil || hasSettingName(string(m[1]), bytes.Trim(m[2], `"'`)) {
			continue
		}
		if value := bytes.Trim(m[2], "\"', \t\r"); !noValue.Match(value) && !settingValue.Match(value) && !notCredential.Match(value) {
			found = append(found, value)
		}
	}
	return found
}

func isPlaceholder(value []byte) bool {
	return len(value) > 0 && (value[0] == '{' || value[0] == '$') && placeholder.Match(value)
}

// passwordsIn returns the passwords of a connection string, so that a new host does not pass for a
// new password.
func passwordsIn(text []byte) (found [][]byte) {
	if !mayHavePassword(text) {
		return nil
	}
	for _, p := range dsn.Passwords(string(bytes.TrimRight(text, "\r\n"))) {
		if !p.Spaced && p.Text != "" { // appendAssigned knows which of those are settings
			found = append(found, []byte(p.Text))
		}
	}
	return found
}

// mayHavePassword keeps most writes from copying their lines into strings.
func mayHavePassword(text []byte) bool {
	if bytes.IndexByte(text, '@') >= 0 && bytes.IndexByte(text, ':') >= 0 {
		return true
	}
	for {
		i := bytes.IndexByte(text, '=')
		if i < 0 {
			return false
		}
		key := bytes.TrimRight(text[:i], " \t")
		if end := key[max(len(key)-3, 0):]; bytes.EqualFold(end, []byte("pwd")) || bytes.EqualFold(end, []byte("ord")) {
			return true
		}
		text = text[i+1:]
	}
}
