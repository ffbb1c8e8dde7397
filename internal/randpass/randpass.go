// Package randpass generates passwords that the default rules of userpass always accept.
package randpass

import (
	"crypto/rand"
	"strings"
)

// New returns a password with 128 random bits and all four character classes. A password must not
// contain its username, which random letters do by chance. So spaces, which no username has,
// separate the characters.
func New() string {
	return strings.Join(strings.Split("aA1-"+rand.Text(), ""), " ")
}
