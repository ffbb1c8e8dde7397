package scan

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// checkPatterns returns the patterns with forward slashes, because path.Match reads the separator
// of Windows as an escape.
func checkPatterns(patterns []string) (slashed []string, err error) {
	for _, pattern := range patterns {
		if _, err := path.Match(filepath.ToSlash(pattern), ""); err != nil {
			return nil, fmt.Errorf("cannot exclude %q: %w", pattern, err)
		}
		slashed = append(slashed, filepath.ToSlash(pattern))
	}
	return slashed, nil
}

// resolvePatterns does for patterns what topEntries does for paths. The result is [Scope.Resolved].
func resolvePatterns(root string, patterns []string) (map[string]string, error) {
	resolved := map[string]string{}
	for _, pattern := range patterns {
		if !strings.Contains(path.Clean(pattern), "/") {
			continue
		}
		full, err := resolvePattern(root, pattern)
		if err != nil {
			return nil, fmt.Errorf("cannot exclude %q: %w", pattern, err)
		}
		if full != path.Clean(pattern) {
			resolved[pattern] = full
		}
	}
	return resolved, nil
}

func resolvePattern(root, pattern string) (string, error) {
	full, err := filepath.Abs(pattern)
	if err == nil && root != "" {
		root, err = filepath.Abs(root)
	}
	if err != nil {
		return "", err
	}
	if !path.IsAbs(pattern) && filepath.VolumeName(pattern) == "" {
		dir, err := os.Getwd()
		if err != nil {
			return "", err
		}
		root, full = literal(root), filepath.Join(literal(dir), pattern)
	}
	return nameIn(root, full), nil
}

// literal returns a pattern that matches only the given path.
func literal(file string) string {
	return strings.NewReplacer("*", "[*]", "?", "[?]", "[", "[[]", `\`, `\\`).Replace(filepath.ToSlash(file))
}

// Excludes reports whether a path, or a directory or archive that contains it, matches a pattern of
// Excluded. Patterns have the syntax of [path.Match]. One without a slash matches any single name.
func (s *Scope) Excludes(p string) bool {
	return slices.ContainsFunc(s.Excluded, func(pattern string) bool { return s.excludesBy(pattern, p) })
}

func (s *Scope) excludesBy(pattern, p string) bool {
	resolved, pattern := s.Resolved[pattern], path.Clean(pattern)
	for rest := p; rest != ""; {
		i := strings.LastIndexAny(rest, "/!")
		name := rest
		if !strings.Contains(pattern, "/") {
			name = rest[i+1:]
		}
		if matchesPattern(pattern, name) || matchesPattern(resolved, rest) {
			return true
		}
		rest = rest[:max(i, 0)]
	}
	return false
}

func matchesPattern(pattern, name string) bool {
	ok, _ := path.Match(pattern, name)
	return ok || pattern == name
}

// exclude counts an excluded path, and notes the patterns that match it.
func (j *job) exclude(p string) {
	j.skip(p, "excluded")
	j.mu.Lock()
	defer j.mu.Unlock()
	j.unmatched = slices.DeleteFunc(j.unmatched, func(pattern string) bool { return j.scope.excludesBy(pattern, p) })
}

// warnOfUnmatched is silent in a scan of a few changes, where most patterns have nothing to match.
func (j *job) warnOfUnmatched() {
	if j.scope.Kind == KindStaged || j.scope.Range != "" {
		return
	}
	for _, pattern := range j.unmatched {
		j.warn("the pattern %q excluded nothing; use a name, or a path as the findings show it", pattern)
	}
}
