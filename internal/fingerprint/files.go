package fingerprint

import (
	"bytes"
	"strings"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// A stored file has no name, so it is decoded under each name whose sign it has.
var fileNames = []struct {
	sign  lazyregexp.Regexp
	names []string
}{
	{lazyregexp.New(`<\?php`), []string{"a.php"}},
	{lazyregexp.New(`^\x{feff}?<`), []string{"a.xml"}},
	{lazyregexp.New(`^\x{feff}?[\[{]`), []string{"a.json"}},
	{lazyregexp.New(`(?m)^[^\s#]+:(\d+|\*):.+:.+:`), []string{".pgpass"}},
	{lazyregexp.New(`(?m)^\s*(machine|default)\s`), []string{".netrc"}},
	{lazyregexp.New(`(?m)^[\w."' -]+:\s`), []string{"a.yaml"}},
	{lazyregexp.New(`(?m)^services:`), []string{"compose.yaml"}},
	{lazyregexp.New(`(?m)^\[`), []string{"my.cnf"}},
	{lazyregexp.New(`(?m)^\s*(export )?[\w./:-]+\s*=[^=]`), []string{".env", "a.sh", "a.toml", "a.ini", "a.properties"}},
}

// isFile excludes a password such as "ab=cd", whose first half would become the name of a field.
var isFile = lazyregexp.New(`(?i)\n|^<|^\[[{"]|^(machine|default) |:(\d+|\*):|^(export )?[\w./:-]*(pass|pwd|secret|token|key|url|dsn)\w*\s*[=:]`)

// withDecoded adds the values that a program would read from a text, unless parts has them.
func withDecoded(parts []Part, field string, text []byte) []Part {
	if !bytes.ContainsAny(text, " \t\n=:<") || !isFile.Match(text) {
		return parts
	}
	seen := map[string]bool{"": true}
	for _, p := range parts {
		seen[string(p.Value)] = true
	}
	for _, candidate := range fileNames {
		if !candidate.sign().Match(text) {
			continue
		}
		for _, name := range candidate.names {
			file, _ := codec.Decode(name, text) // a file of another format has no fields
			for _, f := range file.Fields {
				if value := strings.TrimSpace(f.Value); !seen[value] {
					seen[value] = true
					parts = append(parts, Part{Field: join(field, f.Name), Value: []byte(value)})
				}
			}
		}
	}
	return parts
}
