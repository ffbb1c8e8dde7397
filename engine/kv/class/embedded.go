package class

import (
	"bytes"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	// assignment is a line of a .env, INI, YAML or JSON file, or a part of a connection string.
	assignment = lazyregexp.New(`^\s*(?:export |- )?["']?([\w.-]{1,64})["']?\s*[=:]\s*("(?:[^"\\]|\\.)*"|'[^']*'|[^=\s]\S*)`)
	// notCredential is a file's path, the start of a PEM block or nested value, or an empty one.
	notCredential = lazyregexp.New(`^(\.{0,2}/[\w/.-]+\.\w+|-----.*|[|>{\[][-\]}]?)$`)
	// placeholder is what a template has in place of a credential.
	placeholder = lazyregexp.New(`^(\{\{[ .\w]+\}\}|\$\{\w+\})$`)
)

// embeddedIn returns the credentials in a file or connection string, so that editing another part
// of the text does not pass for their replacement.
func embeddedIn(text []byte) (found [][]byte) {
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
		if len(line) > maxConnectionString || !bytes.ContainsAny(line, "=:") {
			continue
		}
		passwords := passwordsIn(line)
		found = append(found, passwords...)
		if isFile || bytes.IndexByte(line, ';') >= 0 {
			found = appendAssigned(found, line, len(passwords) > 0)
		}
	}
	return found
}

// appendAssigned appends the values that a line assigns to the names of credentials.
func appendAssigned(found [][]byte, line []byte, hasPasswords bool) [][]byte {
	for part := range bytes.SplitSeq(line, []byte(";")) {
		m := assignment.FindSubmatch(part)
		if m == nil || !credentialName.Match(m[1]) || settingName.Match(m[1]) || isPublic(m[1]) || hasPasswords && passwordsIn(part) != nil {
			continue
		}
		if value := bytes.Trim(m[2], "\"', \t\r"); !settingValue.Match(value) && !notCredential.Match(value) {
			found = append(found, value)
		}
	}
	return found
}

func isPlaceholder(value []byte) bool {
	return len(value) > 0 && (value[0] == '{' || value[0] == '$') && placeholder.Match(value)
}
