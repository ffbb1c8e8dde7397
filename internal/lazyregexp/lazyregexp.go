// Package lazyregexp compiles a regular expression at its first use. It is for package variables
// with a long counted repetition, such as {1,255}: compiling one allocates hundreds of kilobytes,
// and every command would do so at its start.
package lazyregexp

import (
	"regexp"
	"sync"
)

// Regexp is safe for concurrent use.
type Regexp func() *regexp.Regexp

// New returns an expression that panics at its first use if the pattern is invalid.
func New(pattern string) Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

// MatchString is [regexp.Regexp.MatchString].
func (r Regexp) MatchString(s string) bool { return r().MatchString(s) }

// FindStringSubmatch is [regexp.Regexp.FindStringSubmatch].
func (r Regexp) FindStringSubmatch(s string) []string { return r().FindStringSubmatch(s) }
