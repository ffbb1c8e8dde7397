package scan

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/scan/internal/credfile"
)

// Finding is a secret and its place.
type Finding struct {
	Rule string `json:"rule"`
	// Class is one of Conclave's classes for a single credential, such as "db-credential".
	Class string `json:"class"`
	// Path has forward slashes. It is relative to the root of a repository, and absolute elsewhere.
	// An exclamation mark separates an archive from its member.
	Path string `json:"path"`
	// Line and Column count from 1, and Column counts characters. Both are 0 if the whole file is
	// the secret.
	Line   int `json:"line"`
	Column int `json:"column"`
	// Commit is the first commit that has the secret at this path.
	Commit string `json:"commit,omitempty"`
	// Layer is the digest of the image layer.
	Layer string `json:"layer,omitempty"`
	// Known is the name of the known value that was found.
	Known string `json:"known,omitempty"`
	// Owner, Mode and WorldReadable describe a file outside a repository, on Unix.
	Owner         string `json:"owner,omitempty"`
	Mode          string `json:"mode,omitempty"`
	WorldReadable bool   `json:"world_readable,omitempty"`
	// Modified is when the file was last written, in a host scan. A baseline applies until it
	// changes.
	Modified time.Time `json:"modified,omitzero"`
	// Package is the Debian package that ships the file with this content, in a host scan.
	Package string `json:"package,omitempty"`
	// Fingerprint is a hash of the rule, the path and the value. A weak password can be guessed
	// from it, so only findings in repositories and images have one.
	Fingerprint string `json:"fingerprint,omitempty"`
	Value       Value  `json:"-"`
	// Accounts are what the file says about where a password is used. Any member can be empty or
	// codec.Unknown.
	Accounts []codec.Account `json:"-"`

	description string
	// aliases are the names that gitleaks has for this finding.
	aliases       []alias
	order         int
	commitAllowed bool
}

type alias struct {
	rule   string
	line   int
	secret Value
}

// IgnoreEntry returns the line of an ignore file that hides the finding.
func (f *Finding) IgnoreEntry() string {
	printable := strings.Map(func(r rune) rune { return max(r, ' ') }, f.Path)
	if f.Fingerprint == "" {
		return fmt.Sprintf("%s:%s:%d", printable, f.Rule, f.Line)
	}
	return f.Fingerprint + " " + f.Rule + " " + printable
}

func compareFindings(a, b Finding) int {
	if (a.Package == "") != (b.Package == "") {
		return cmp.Compare(a.Package, b.Package)
	}
	if a.WorldReadable != b.WorldReadable {
		if a.WorldReadable {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(a.Path, b.Path), a.order-b.order, cmp.Compare(a.Layer, b.Layer), a.Line-b.Line, a.Column-b.Column,
		cmp.Compare(a.Rule, b.Rule), cmp.Compare(a.Known, b.Known), cmp.Compare(a.Fingerprint, b.Fingerprint))
}

// Value is a secret without its quotes, escapes and encoding. It cannot be printed or marshaled.
type Value struct{ text *string }

// NewValue copies a secret.
func NewValue(secret []byte) Value { return Value{new(string(secret))} }

// Expose returns a copy of the secret. It is empty if a rule matched only the path of a file.
func (v Value) Expose() []byte { return []byte(v.expose()) }

func (v Value) expose() string {
	if v.text == nil {
		return ""
	}
	return *v.text
}

// Format prints a placeholder for every verb.
func (Value) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[redacted]") }

// ClassOf returns the class for the ID of a rule of gitleaks or another scanner.
func ClassOf(rule string) string { return credfile.ClassOf(rule) }

// Result is the outcome of a scan.
type Result struct {
	// Findings are sorted by path. Those in files that every user can read come first, and
	// those in unchanged files of packages last.
	Findings []Finding `json:"findings"`
	Scope    Scope     `json:"scope"`
	// Gaps are what should have been read and was not.
	Gaps     []Gap    `json:"gaps,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// Files and Bytes count what was scanned, including the members of archives.
	Files int64 `json:"files"`
	Bytes int64 `json:"bytes"`
	// Ignored counts the findings that ignore entries and baselines hide.
	Ignored int `json:"ignored"`
	// Skipped counts the paths that were left out on purpose, by reason.
	Skipped map[string]int `json:"skipped"`
	// Suppressed counts the matches that are not reported, such as placeholders, by reason.
	Suppressed map[string]int `json:"suppressed"`
}

// Complete reports whether everything in the scope was read.
func (r *Result) Complete() bool { return len(r.Gaps) == 0 }

// Gap is something that could not be read.
type Gap struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
}

// The kinds of sources.
const (
	KindFiles  = "files"
	KindHost   = "host"
	KindGit    = "git"
	KindStaged = "staged"
	KindImage  = "image"
	KindStdin  = "stdin"
)

// Scope is what a scan has covered.
type Scope struct {
	Kind string `json:"kind"`
	// Paths are the scanned files and directories in the form of [Finding.Path], where "." is a
	// whole repository, or the reference of an image.
	Paths []string `json:"paths"`
	// Excluded has the patterns of [Options.Exclude], and then the mount points of the kernel's
	// file systems.
	Excluded []string `json:"excluded,omitempty"`
	// Resolved maps a pattern to the path that it names from the working directory, in the form of
	// [Finding.Path], if the two differ. Both forms apply.
	Resolved map[string]string `json:"-"`
	// Range is the range of commits. It is empty for the whole history.
	Range string `json:"range,omitempty"`
	// Shallow is set if the clone lacks older commits.
	Shallow bool `json:"shallow,omitempty"`
	// Baseline is set if a baseline was applied.
	Baseline bool `json:"baseline,omitempty"`
}
