package enrolltoken

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The value of CONCLAVE_SERVICE is an invitation without a secret, and then a dot and a token if
// the identity has one. The token stays outside the encoding, so that scanners find it.
const servicePrefix = "cv-service."

// TokenIdentity is the kind of identity whose string ends with a token.
const TokenIdentity = "token"

// ParseService decodes the value of CONCLAVE_SERVICE. It ignores whitespace, and the quotes that
// some platforms keep. No error repeats a part of it.
func ParseService(text string) (in *conclavev1.EnrollmentInvitation, token string, err error) {
	text = strings.Trim(strings.Join(strings.Fields(text), ""), `"'`)
	if strings.HasPrefix(text, "cvs_") {
		return nil, "", fault.New(fault.Invalid, "this is only a token; use the whole string that starts with %q, or set CONCLAVE_TOKEN", servicePrefix)
	}
	if rest, found := strings.CutPrefix(text, servicePrefix); found {
		rest, token, _ = strings.Cut(rest, ".")
		text = servicePrefix + rest
	}
	if in, err = parse(text, servicePrefix, "service token"); err != nil {
		return nil, "", err
	}
	isComplete := token == ""
	if in.Identity == TokenIdentity {
		isComplete = IsWholeToken(token)
	}
	if !isComplete {
		return nil, "", fault.New(fault.Invalid, "the token at the end of the string is incomplete or mistyped; copy it again")
	}
	return in, token, nil
}

// IsWholeToken reports whether a text is a service token with its checksum, and nothing else.
func IsWholeToken(token string) bool {
	text, ok := strings.CutPrefix(token, "cvs_")
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	return ok && err == nil && len(b) == 28 && crc32.ChecksumIEEE(b[:24]) == binary.BigEndian.Uint32(b[24:])
}
