package trail

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
)

var (
	ownToken    = regexp.MustCompile(`(?:cv[sbp]|cjt)_[\w-]{30,}`)
	urlPassword = regexp.MustCompile(`(://[^/:@\s]*:)[^/\s]+@`)
)

// Redact removes the credentials that a caller has put where none belongs: a token in the path or
// in a cleartext field, and the password of a URL.
func Redact(r *audit.Record) {
	r.Path, r.Namespace = redact(r.Path), redact(r.Namespace)
	for i := range r.Fields {
		r.Fields[i].Value = redact(r.Fields[i].Value)
	}
}

func redact(text string) string {
	if strings.Contains(text, "cv") || strings.Contains(text, "cjt_") {
		// A digest keeps paths distinct, so that a name that looks like a token hides no access.
		text = ownToken.ReplaceAllStringFunc(text, func(token string) string {
			sum := sha256.Sum256([]byte(token))
			return token[:4] + "sha256:" + hex.EncodeToString(sum[:8])
		})
	}
	if strings.Contains(text, "://") {
		text = urlPassword.ReplaceAllString(text, "${1}hidden@")
	}
	return text
}
