// Package dsn splits connection strings, and finds their passwords in other text. It links no
// database driver, because the SDK links it. Its tests compare it with the drivers. See
// docs/internals/design/scanning.md#connection-strings.
package dsn

import (
	"slices"
	"strings"
)

// Form is the syntax of a connection string. It is zero for other text.
type Form int

// The forms.
const (
	URL   Form = iota + 1 // postgres://USER:PASSWORD@HOST/DATABASE?KEY=VALUE
	MySQL                 // USER:PASSWORD@tcp(HOST)/DATABASE?KEY=VALUE, of Go's driver
	Libpq                 // host=HOST password='PASSWORD'
	ADO                   // Server=HOST;Password="PASSWORD"
	ODBC                  // Driver=NAME;PWD={PASSWORD}, and jdbc:sqlserver://HOST;password={PASSWORD}
	PDO                   // pgsql:host=HOST;password=PASSWORD
)

// Value is a part of a text.
type Value struct {
	// Start and End are the bytes that spell the value, without its quotes.
	Start, End int
	// Quote is the opening quote or brace, or 0.
	Quote byte
	// Text is the decoded value.
	Text string
	// Exact is false if programs disagree on the value, or if its end is a guess.
	Exact bool
}

// Setting is a named value. The login before an "@" has the keys "user" and "password".
type Setting struct {
	Key string
	Value
	// InLogin is true before the "@".
	InLogin bool
}

// Parts are the parts of a connection string.
type Parts struct {
	Form Form
	// Prefix is a scheme such as "postgres://" or "pgsql:".
	Prefix string
	// Address and Database are the decoded host, port and path of a URL.
	Address, Database string
	// Query is the encoded text after the "?".
	Query string
	// Settings are in the order of the text. A later one takes precedence.
	Settings []Setting
}

// Split returns the parts of a text that is one whole connection string.
func Split(text string) Parts {
	if !strings.Contains(text, "://") && !strings.ContainsAny(text, "=@") {
		return Parts{}
	}
	for _, split := range [...]func(string) (Parts, bool){splitMigrateURL, splitURL, splitMySQL, splitLibpq, splitSemicolons} {
		if p, ok := split(text); ok {
			return p
		}
	}
	return Parts{}
}

// Password returns the password that applies. Its Text is empty if there is none.
func (p Parts) Password() Setting {
	for _, s := range slices.Backward(p.Settings) {
		if s.isPassword() {
			return s
		}
	}
	return Setting{}
}

var passwordKeys = []string{"password", "pwd", "accountkey", "sharedaccesskey"}

func (s Setting) isPassword() bool {
	words := strings.FieldsFunc(strings.ToLower(s.Key), func(r rune) bool { return strings.ContainsRune("_-. ", r) })
	return slices.Contains(passwordKeys, strings.Join(words, ""))
}
