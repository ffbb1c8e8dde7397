package enrolltoken

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var prefixes = lazyregexp.New(`cv-(?:enroll|invite)\.`)

// dropForeign removes what mail, chat and terminals put into a token, such as line breaks and "> ".
func dropForeign(r rune) rune {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_."
	if strings.ContainsRune(alphabet, r) {
		return r
	}
	return -1
}

// Find returns the distinct enrollment tokens and invitations in pasted text, which can be wrapped
// or quoted, and have other words around them. Only its checksum shows where a token ends. If no
// token is complete, partial is the beginning of one, or empty.
func Find(text string) (complete []string, partial string) {
	text = strings.Map(dropForeign, text)
	starts := prefixes.FindAllStringIndex(text, -1)
	for i, start := range starts {
		end := len(text)
		if i+1 < len(starts) {
			end = starts[i+1][0]
		}
		kind := text[start[0]:start[1]]
		body, _, _ := strings.Cut(text[start[1]:min(end, start[0]+maxLength)], ".")
		partial = kind + body
		if content := upToChecksum(body); content != nil {
			complete = append(complete, kind+base64.RawURLEncoding.EncodeToString(content))
		}
	}
	if complete != nil {
		return slices.Compact(slices.Sorted(slices.Values(complete))), ""
	}
	return nil, partial
}

// upToChecksum decodes the part of body that ends with its own checksum, or returns nil.
func upToChecksum(body string) []byte {
	if len(body)%4 == 1 { // a single character encodes no byte
		body = body[:len(body)-1]
	}
	b, _ := base64.RawURLEncoding.DecodeString(body) // it has only characters of this encoding
	var sum uint32
	for end := 1; end+crc32.Size <= len(b); end++ {
		sum = crc32.Update(sum, crc32.IEEETable, b[end-1:end])
		if sum == binary.BigEndian.Uint32(b[end:]) {
			return b[:end+crc32.Size]
		}
	}
	return nil
}
