// Package enrolltoken encodes enrollment tokens. A token has everything that a new server needs to
// find the cluster, verify it and authenticate once:
//
//	"cv-enroll." base64url(EnrollmentInvitation, CRC-32 of it)
//
// The invitation of a person also has a username, and starts with "cv-invite." instead. The
// string that starts a service begins with "cv-service.".
package enrolltoken

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	prefix           = "cv-enroll."
	invitationPrefix = "cv-invite."
	// SecretSize is the number of random bytes in a token.
	SecretSize = 32
	maxLength  = 16 << 10
)

// Encode returns the token.
func Encode(in *conclavev1.EnrollmentInvitation) (string, error) {
	b, err := proto.Marshal(in)
	return prefixOf(in) + base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))), err
}

func prefixOf(in *conclavev1.EnrollmentInvitation) string {
	switch {
	case in.Username != "":
		return invitationPrefix
	case in.App != "":
		return servicePrefix
	}
	return prefix
}

// IsInvitation reports whether a text has the beginning of the invitation of a person.
func IsInvitation(text string) bool {
	return strings.Contains(text, invitationPrefix)
}

// Parse decodes the token of a server.
func Parse(token string) (*conclavev1.EnrollmentInvitation, error) {
	if IsInvitation(token) {
		return nil, fault.New(fault.Invalid, "this is not an enrollment token, but an invitation; paste it into 'conclave login'")
	}
	return parse(token, prefix, "enrollment token")
}

// ParseInvitation decodes the invitation of a person, or a link with one.
func ParseInvitation(token string) (*conclavev1.EnrollmentInvitation, error) {
	if _, fragment, isLink := strings.Cut(token, "#"); isLink {
		token = strings.TrimSuffix(strings.TrimSpace(fragment), ">") // mail programs enclose links
	}
	return parse(token, invitationPrefix, "invitation")
}

// parse ignores whitespace, which mail and terminals add to long lines.
func parse(token, prefix, kind string) (*conclavev1.EnrollmentInvitation, error) {
	article := "an"
	if prefix == servicePrefix {
		article = "a"
	}
	if len(token) > maxLength {
		return nil, fault.New(fault.Invalid, "this is not %s %s: it is longer than 16 KiB", article, kind)
	}
	text, ok := strings.CutPrefix(strings.Join(strings.Fields(token), ""), prefix)
	if !ok {
		return nil, fault.New(fault.Invalid, "this is not %s %s, which starts with %q", article, kind, prefix)
	}
	errDamaged := fault.New(fault.Invalid, "the %s is incomplete or mistyped; copy it again", kind)
	b, err := base64.RawURLEncoding.DecodeString(text)
	end := len(b) - crc32.Size
	if err != nil || end < 0 || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return nil, errDamaged
	}
	in := new(conclavev1.EnrollmentInvitation)
	if proto.Unmarshal(b[:end], in) != nil || prefixOf(in) != prefix {
		return nil, errDamaged
	}
	if prefix != servicePrefix && len(in.Secret) != SecretSize {
		return nil, errDamaged
	}
	return in, nil
}

// ID identifies a token without revealing it. The cluster stores nothing else of the secret.
func ID(in *conclavev1.EnrollmentInvitation) string {
	sum := sha256.Sum256(in.Secret)
	return hex.EncodeToString(sum[:16])
}
