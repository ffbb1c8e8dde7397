package codec

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	shellAssignment = lazyregexp.New(`^[^=]*[^=\s]=(\S.*)?$`)
	sectionHeader   = lazyregexp.New(`(?m)^[ \t]*\[[^\s\[]`)
)

// RunsCommands reports whether a value after a text could run as a command if a shell read the
// file.
func RunsCommands(quoting string, before []byte) bool {
	return executable(quoting) && shellAssignment.MatchString(string(before[bytes.LastIndexByte(before, '\n')+1:]))
}

// Narrow returns the narrowest variant of a quoting that writes the current value of a place
// identically. A generated value does not show what the next one needs, so it excludes only
// commands.
func (r Reader) Narrow(quoting string, before []byte, current string, generated bool) string {
	if r.Named(quoting) {
		return quoting
	}
	want, _ := Encode(quoting, current)
	if variant := forSystemd(quoting); variant != quoting {
		if got, _ := Encode(variant, current); got == want {
			return variant
		}
	}
	fits := func(suffix string) bool {
		got, err := Encode(quoting+suffix, current)
		return err == nil && got == want
	}
	var shell, php string
	switch {
	case !RunsCommands(quoting, before):
	case !generated && !sectionHeader.MatchString(string(before)) && fits(literal):
		shell = literal
	case fits(inert):
		shell = inert
	}
	switch {
	case generated || !among(outermost(quoting), "ini-plain ini-bare ini-percent") || !fits(forPHP) || r.notPHP:
	case suggestsPHP(string(before)):
		php = forPHP
	default:
		php = noExpression
	}
	return quoting + shell + php
}

// forSystemd changes only the spelling of an apostrophe, to one that systemd reads too.
var forSystemd = replacing("shell-plain", "sysconfig-plain", "shell-single", "sysconfig-single")

var isNarrowing = matching(`^(` + literal + `|` + inert + `)?(` + forPHP + `|` + noExpression + `)?$`)

// IsNarrower reports whether Narrow can change a quoting to a variant.
func IsNarrower(variant, quoting string) bool {
	suffixes, ok := strings.CutPrefix(variant, quoting)
	_, known := styleOf(outermost(variant))
	return known && variant != quoting && (ok && isNarrowing(suffixes) || variant == forSystemd(quoting))
}

// Narrowing records the results of Narrow for the places of one template.
type Narrowing string

// NewNarrowing takes the quotings in the order of their places.
func NewNarrowing(template string, quotings []string) Narrowing {
	return Narrowing(fmt.Sprintf("%x %s", sha256.Sum256([]byte(template)), strings.Join(quotings, " ")))
}

// For returns the quotings, or nil if they belong to another template.
func (n Narrowing) For(template string) []string {
	if list, ok := strings.CutPrefix(string(n), string(NewNarrowing(template, nil))); ok {
		return strings.Fields(list)
	}
	return nil
}
