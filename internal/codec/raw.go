package codec

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// A raw place is text whose meaning is not known. It accepts its original bytes, and words that
// need no escapes in any format. See docs/internals/design/adoption.md#raw-places.
var rawStyles = map[string]style{
	"raw":        {holds: matching(`^[\w.-]+$`), whole: all(isNotPHPKeyword, isNotNumber)},
	"raw-base64": {holds: matching(`^[\w.+/-][\w.+/=-]*$`), whole: all(isNotPHPKeyword, isNotNumber)},
}

var isNotNumber = avoiding(`(?i)^[+-]?([\d._-]*(e[+-]?\d+)?|0[xob][\da-f_]+|\.inf|\.nan|y|n)$`)

// Raw returns the quoting of a raw place in a line of a file. If the original is not a word, the
// quoting has its digest, and must stay as private as the file was.
func Raw(format, line, original, salt string) string {
	quoting := "raw-base64"
	if format == "ini" || strings.Contains(line, "://") {
		quoting = "raw"
	}
	if Rejects(quoting, original) {
		quoting += ":" + digest(fmt.Sprintf("%.8x", sha256.Sum256([]byte(salt))), original)
	}
	return quoting
}

func digest(salt, value string) string {
	return fmt.Sprintf("%s:%x", salt, sha256.Sum256([]byte(salt+value)))
}

func isOriginal(quoting, value string) bool {
	parts := strings.Split(quoting, ":")
	return len(parts) == 3 && IsRaw(quoting) && quoting == parts[0]+":"+digest(parts[1], value)
}

// WithoutDigest returns the quoting that applies to new values.
func WithoutDigest(quoting string) string {
	name, _, _ := strings.Cut(quoting, ":")
	return name
}

// IsRaw reports whether a quoting is a result of Raw.
func IsRaw(quoting string) bool {
	_, ok := rawStyles[WithoutDigest(quoting)]
	return ok
}
