package fingerprint

import (
	"bytes"
	"encoding/json"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

// Part is a piece of a stored value that could leak on its own.
type Part struct {
	// Field is the name of its field, with dots between nested names. It is empty for plain bytes.
	Field string
	Value []byte
	// Inner is true for a password or private key inside a longer text.
	Inner bool
}

// maxDepth bounds the nesting of objects, so that the time is linear in the size of a value.
const maxDepth = 8

// Parts returns the strings and numbers of a JSON object, or else the value itself, and the
// passwords, private keys and settings inside them.
func Parts(value []byte) []Part { return appendText(nil, "", value, 0) }

func appendText(parts []Part, field string, text []byte, depth int) []Part {
	text = bytes.TrimSpace(text)
	if len(text) == 0 {
		return parts
	}
	if text[0] == '{' && depth < maxDepth && json.Valid(text) {
		return appendJSON(parts, field, text, depth)
	}
	return append(parts, withDecoded(asWritten(field, text), field, text)...)
}

// asWritten returns what a scanner reports if it does not decode a file, as with imported reports
// and release 0.3.0. Without these parts, such a live finding would look replaced.
func asWritten(field string, text []byte) []Part {
	parts := []Part{{Field: field, Value: text}}
	if bytes.Contains(text, []byte(pemStart)) {
		for _, key := range privateKey.FindAll(text, -1) {
			parts = append(parts, Part{field, key, true})
		}
		return parts
	}
	multiline := bytes.IndexByte(text, '\n') >= 0
	for line := range bytes.Lines(text) {
		if line = bytes.TrimSpace(line); multiline { // a whole configuration file was stored
			if m := setting.FindSubmatch(line); m != nil {
				line = unquote(m[2])
				parts = append(parts, Part{Field: join(field, string(m[1])), Value: line})
			}
		}
		password, reported := Password(line), byPattern(line)
		if password != nil {
			parts = append(parts, Part{field, password, true})
		}
		if reported != nil && !bytes.Equal(reported, password) {
			parts = append(parts, Part{field, reported, true})
		}
	}
	return parts
}

func appendJSON(parts []Part, field string, value []byte, depth int) []Part {
	if text, ok := object.Text(value); ok {
		return appendText(parts, field, text, depth+1)
	}
	switch {
	case value[0] == '-' || '0' <= value[0] && value[0] <= '9':
		parts = append(parts, Part{Field: field, Value: value})
	case depth >= maxDepth:
	case value[0] == '{':
		for f := range object.Fields(value) {
			parts = appendJSON(parts, join(field, f.Name()), f.Value, depth+1)
		}
	case value[0] == '[':
		var items []json.RawMessage
		_ = json.Unmarshal(value, &items) // the whole document is valid
		for _, item := range items {
			parts = appendJSON(parts, field, item, depth+1)
		}
	}
	return parts
}

// maxField bounds a field's name, which every part below it repeats.
const maxField = 128

func join(outer, name string) string {
	if outer != "" {
		name = outer + "." + name
	}
	if len(name) > maxField {
		name = strings.ToValidUTF8(name[:maxField], "")
	}
	return name
}

var (
	setting = lazyregexp.New(`^(?:export\s+)?([A-Za-z_][\w.-]*)\s*(?:=|:\s)\s*(\S.*)$`)
	// inURL matches postgres://app:PASSWORD@db, inDSN app:PASSWORD@tcp(db)/orders, and inOracle
	// app/PASSWORD@db:1521/orders.
	inURL    = lazyregexp.New(`^[\w+.:-]+://[^\s:@/]*:([^\s/]+)@`)
	inDSN    = lazyregexp.New(`^[^\s:@/]+:(.+)@(?:\w+\([^()]*\)|tcp)?/[^/]*$`)
	inOracle = lazyregexp.New(`^(?:jdbc:oracle:\w+:)?[^\s:@/]+/("[^"]+"|[^\s@"]+)@\S`)
	// inQuery matches ?password=PASSWORD, and inPairs Password=PASSWORD; and password='PASSWORD'.
	inQuery = lazyregexp.New(`(?i)[?&](?:password|pwd)=([^\s&#]+)`)
	inPairs = lazyregexp.New(`(?i)(?:^|[\s;,])(?:password|pwd|accountkey|sharedaccesskey)\s*=\s*("[^"]*"|'[^']*'|\{[^}]*\}|[^;]+)`)
	// nextPair begins the setting after an unquoted password.
	nextPair = lazyregexp.New(`[\s,]\w+=`)
)

// Password returns the password in a connection string, or nil.
func Password(text []byte) []byte {
	if password := dsn.Split(string(text)).Password().Text; password != "" {
		return []byte(password)
	}
	return byPattern(text)
}

// byPattern also knows the forms of Oracle and Redis. Stored findings have the digests of its
// results, so those must not change, even where a driver reads another password.
func byPattern(text []byte) []byte {
	if !bytes.ContainsAny(text, "@=") {
		return nil
	}
	if m := inURL.FindSubmatch(text); m != nil {
		return unescape(m[1], url.PathUnescape)
	}
	if m := inQuery.FindSubmatch(text); m != nil {
		return unescape(m[1], url.QueryUnescape)
	}
	if m := inPairs.FindSubmatch(text); m != nil {
		password := unquote(m[1])
		if at := nextPair.FindIndex(password); at != nil && len(password) == len(m[1]) {
			password = password[:at[0]]
		}
		return password
	}
	if m := inDSN.FindSubmatch(text); m != nil {
		return m[1]
	}
	if m := inOracle.FindSubmatch(text); m != nil {
		return unquote(m[1])
	}
	return nil
}

func unescape(text []byte, decode func(string) (string, error)) []byte {
	if decoded, err := decode(string(text)); err == nil {
		return []byte(decoded)
	}
	return text
}

func unquote(text []byte) []byte {
	if n := len(text); n >= 2 {
		switch string([]byte{text[0], text[n-1]}) {
		case `""`, "''", "{}":
			return text[1 : n-1]
		}
	}
	return text
}
