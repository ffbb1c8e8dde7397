package scan

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

const fingerprintSize = 16

// Ignore is a set of findings to hide. The zero value is empty.
type Ignore struct {
	// entries has fingerprints, and entries of the forms PATH:RULE:LINE and COMMIT:PATH:RULE:LINE.
	entries  map[string]bool
	baseline bool
}

func fingerprint(rule, path, value string) string {
	sum := sha256.Sum256([]byte("conclave scan\x00" + rule + "\x00" + path + "\x00" + value))
	return hex.EncodeToString(sum[:fingerprintSize])
}

func (i *Ignore) add(entries []string) {
	if i.entries == nil {
		i.entries = map[string]bool{}
	}
	for _, entry := range entries {
		i.entries[entry] = true
	}
}

// AddFile adds the entries of a .conclaveignore, .gitleaksignore or .infisicalignore file.
func (i *Ignore) AddFile(path string) error {
	text, err := textfile.Unlimited.ReadLines(path)
	if err != nil {
		return err
	}
	entries, err := parseIgnore(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	i.add(entries)
	return nil
}

func parseIgnore(text string) (entries []string, err error) {
	for n, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, " #")
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		first := strings.ToLower(strings.Fields(line)[0])
		if hash, err := hex.DecodeString(first); err == nil && len(hash) == fingerprintSize {
			entries = append(entries, first)
			continue
		}
		if _, err := strconv.Atoi(line[strings.LastIndex(line, ":")+1:]); err != nil || strings.Count(line, ":") < 2 {
			return nil, fmt.Errorf("line %d: expected FINGERPRINT RULE PATH, PATH:RULE:LINE or COMMIT:PATH:RULE:LINE; `conclave scan --format ignore` prints entries", n+1)
		}
		entries = append(entries, strings.TrimPrefix(strings.ReplaceAll(line, `\`, "/"), "./"))
	}
	return entries, nil
}

// AddBaseline adds the findings of a JSON report of Conclave, gitleaks or Infisical.
func (i *Ignore) AddBaseline(path string) error {
	text, err := textfile.Unlimited.ReadLines(path)
	if err != nil {
		return err
	}
	entries, err := parseBaseline(text)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	i.add(entries)
	i.baseline = true
	return nil
}

func parseBaseline(text []byte) (entries []string, err error) {
	// The errors of package json can quote the report, which can contain values.
	invalid := errors.New("a baseline must be the output of `conclave scan -o json` or a JSON report of gitleaks")
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("[")) {
		var theirs []struct{ RuleID, File, Secret, Fingerprint string }
		if json.Unmarshal(text, &theirs) != nil {
			return nil, invalid
		}
		for _, f := range theirs {
			switch {
			case f.RuleID == "":
				return nil, invalid
			case f.Secret == "REDACTED" || strings.HasSuffix(f.Secret, "..."):
				entries = append(entries, f.Fingerprint)
			default:
				entries = append(entries, fingerprint(f.RuleID, f.File, f.Secret))
			}
		}
		return entries, nil
	}
	var ours Result
	if json.Unmarshal(text, &ours) != nil || ours.Findings == nil {
		return nil, invalid
	}
	for _, f := range ours.Findings {
		entry, _, _ := strings.Cut(f.IgnoreEntry(), " "+f.Rule+" ")
		if !f.Modified.IsZero() {
			entry = f.unchangedEntry()
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

// unchangedEntry stands in for a fingerprint on a host. It reveals nothing about the value.
func (f *Finding) unchangedEntry() string {
	return fmt.Sprintf("%s@%d", f.IgnoreEntry(), f.Modified.UnixNano())
}

func (i *Ignore) hides(f *Finding) bool {
	if i != nil && i.entries[f.unchangedEntry()] {
		return true
	}
	return i != nil && slices.ContainsFunc(append([]alias{{f.Rule, f.Line, f.Value}}, f.aliases...), func(a alias) bool {
		place := fmt.Sprintf("%s:%s:%d", f.Path, a.rule, a.line)
		return i.entries[fingerprint(a.rule, f.Path, a.secret.expose())] || i.entries[place] || i.entries[f.Commit+":"+place]
	})
}
