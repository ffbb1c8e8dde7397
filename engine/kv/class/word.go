package class

import (
	"bytes"
	"encoding/base64"
	"strconv"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/object"
)

func password(v Value) (int64, error) {
	word, ok := v.word("password")
	if !ok || !isLine(word) {
		return 0, invalid("a password must be a single line without a trailing newline, or a JSON object with such a string in the field password")
	}
	return 0, nil
}

func apiKey(v Value) (int64, error) {
	word, ok := v.word("api_key", "key")
	if !ok || !isWord(word) {
		return 0, invalid("an api-key must be a string without whitespace, or a JSON object with such a string in the field api_key or key")
	}
	return 0, nil
}

func token(v Value) (int64, error) {
	word, ok := v.word("token", "access_token")
	if !ok || !isWord(word) {
		return 0, invalid("a token must be a string without whitespace, or a JSON object with such a string in the field token or access_token")
	}
	return jwtTime(word, "exp"), nil
}

func oauthClient(v Value) (int64, error) {
	if v.Object {
		_, id := v.text("client_id")
		_, secret := v.text("client_secret")
		if id && secret {
			return 0, nil
		}
	}
	return 0, invalid("an oauth-client must be a JSON object with strings in the fields client_id and client_secret")
}

// isLine reports whether b is text without control characters.
func isLine(b []byte) bool { return utf8.Valid(b) && bytes.IndexFunc(b, unicode.IsControl) < 0 }

func isWord(b []byte) bool { return isLine(b) && bytes.IndexFunc(b, unicode.IsSpace) < 0 }

// jwtTime returns a time claim of a signed JSON Web Token (RFC 7519), 0 for any other token.
// Nobody relies on the claim for access, so the signature is not asked for.
func jwtTime(token []byte, claim string) int64 {
	parts := bytes.Split(token, []byte("."))
	if len(parts) != 3 || object.Get(jwtPart(parts[0]), "alg") == nil {
		return 0
	}
	at, err := strconv.ParseFloat(string(object.Get(jwtPart(parts[1]), claim)), 64)
	if err != nil || at < 1 || at > latest {
		return 0
	}
	return int64(at)
}

// latest is the last second that a timestamp can name, the end of the year 9999.
const latest = 253402300799

// jwtPart returns the object of a part, an empty one when it has none.
func jwtPart(part []byte) []byte {
	doc, err := base64.RawURLEncoding.AppendDecode(nil, part)
	if err != nil || object.Check(doc) != nil {
		return []byte("{}")
	}
	return doc
}
