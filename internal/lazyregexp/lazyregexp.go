// Package lazyregexp compiles a regular expression at its first use. All patterns in package
// variables use it, or every command would compile them at its start.
package lazyregexp

import (
	"errors"
	"regexp"
	"sync"
)

// Regexp is safe for concurrent use.
type Regexp func() *regexp.Regexp

var (
	mu       sync.Mutex
	declared = map[string]Regexp{}
)

// New returns an expression that panics at its first use if the pattern is invalid. The pattern is
// kept permanently, so it must not depend on input.
func New(pattern string) Regexp {
	mu.Lock()
	defer mu.Unlock()
	if declared[pattern] == nil {
		declared[pattern] = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
	}
	return declared[pattern]
}

// Check compiles every pattern of the program, so that a test finds an invalid one before its first
// use.
func Check() error {
	mu.Lock()
	defer mu.Unlock()
	var failures []error
	for pattern := range declared {
		_, err := regexp.Compile(pattern)
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// Match is [regexp.Regexp.Match].
func (r Regexp) Match(b []byte) bool { return r().Match(b) }

// MatchString is [regexp.Regexp.MatchString].
func (r Regexp) MatchString(s string) bool { return r().MatchString(s) }

// FindIndex is [regexp.Regexp.FindIndex].
func (r Regexp) FindIndex(b []byte) []int { return r().FindIndex(b) }

// FindString is [regexp.Regexp.FindString].
func (r Regexp) FindString(s string) string { return r().FindString(s) }

// FindSubmatch is [regexp.Regexp.FindSubmatch].
func (r Regexp) FindSubmatch(b []byte) [][]byte { return r().FindSubmatch(b) }

// FindSubmatchIndex is [regexp.Regexp.FindSubmatchIndex].
func (r Regexp) FindSubmatchIndex(b []byte) []int { return r().FindSubmatchIndex(b) }

// FindStringSubmatch is [regexp.Regexp.FindStringSubmatch].
func (r Regexp) FindStringSubmatch(s string) []string { return r().FindStringSubmatch(s) }

// FindAll is [regexp.Regexp.FindAll].
func (r Regexp) FindAll(b []byte, n int) [][]byte { return r().FindAll(b, n) }

// FindAllIndex is [regexp.Regexp.FindAllIndex].
func (r Regexp) FindAllIndex(b []byte, n int) [][]int { return r().FindAllIndex(b, n) }

// FindAllString is [regexp.Regexp.FindAllString].
func (r Regexp) FindAllString(s string, n int) []string { return r().FindAllString(s, n) }

// FindAllStringIndex is [regexp.Regexp.FindAllStringIndex].
func (r Regexp) FindAllStringIndex(s string, n int) [][]int { return r().FindAllStringIndex(s, n) }

// FindAllSubmatch is [regexp.Regexp.FindAllSubmatch].
func (r Regexp) FindAllSubmatch(b []byte, n int) [][][]byte { return r().FindAllSubmatch(b, n) }

// FindAllStringSubmatch is [regexp.Regexp.FindAllStringSubmatch].
func (r Regexp) FindAllStringSubmatch(s string, n int) [][]string {
	return r().FindAllStringSubmatch(s, n)
}

// FindAllStringSubmatchIndex is [regexp.Regexp.FindAllStringSubmatchIndex].
func (r Regexp) FindAllStringSubmatchIndex(s string, n int) [][]int {
	return r().FindAllStringSubmatchIndex(s, n)
}

// ReplaceAll is [regexp.Regexp.ReplaceAll].
func (r Regexp) ReplaceAll(b, with []byte) []byte { return r().ReplaceAll(b, with) }

// ReplaceAllString is [regexp.Regexp.ReplaceAllString].
func (r Regexp) ReplaceAllString(s, with string) string { return r().ReplaceAllString(s, with) }

// ReplaceAllLiteralString is [regexp.Regexp.ReplaceAllLiteralString].
func (r Regexp) ReplaceAllLiteralString(s, with string) string {
	return r().ReplaceAllLiteralString(s, with)
}

// ReplaceAllStringFunc is [regexp.Regexp.ReplaceAllStringFunc].
func (r Regexp) ReplaceAllStringFunc(s string, with func(string) string) string {
	return r().ReplaceAllStringFunc(s, with)
}
