package trail

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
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
	r.Path, r.Namespace, r.Requested = redact(r.Path), redact(r.Namespace), redact(r.Requested)
	for _, fields := range [...][]audit.Field{r.Fields, r.Input} {
		for i := range fields {
			fields[i].Value = redact(fields[i].Value)
		}
	}
	for key, value := range r.Metadata {
		if clean := redact(value); clean != value {
			r.Metadata = maps.Clone(r.Metadata) // it is the token's
			r.Metadata[key] = clean
		}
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
