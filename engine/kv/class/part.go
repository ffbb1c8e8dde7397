package class

import (
	"bytes"
	"hash/crc32"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// The secret part of a value is what grants access: the field of its class, the credentials among
// a set of variables, or else all fields but the remarks. A secret is as old as its secret part.

var partFields = map[conclavev1.Class][]string{
	conclavev1.Class_CLASS_PASSWORD:       {"password"},
	conclavev1.Class_CLASS_API_KEY:        {"api_key", "key"},
	conclavev1.Class_CLASS_TOKEN:          {"token", "access_token"},
	conclavev1.Class_CLASS_SSH_KEY:        {"private_key", "public_key"},
	conclavev1.Class_CLASS_DB_CREDENTIAL:  {"connection_string", "url", "password"},
	conclavev1.Class_CLASS_ENCRYPTION_KEY: {"key"},
	conclavev1.Class_CLASS_OAUTH_CLIENT:   {"client_secret"},
}

// part returns the secret part if it is one string, and nil for an object whose class names none.
func part(c conclavev1.Class, v Value) []byte {
	if IsSingle(c) { // the stored checksums of other secrets stay valid
		v = v.plain()
	}
	if c == conclavev1.Class_CLASS_TLS_CERT {
		found, _ := pemOf(v)
		if i := max(slices.IndexFunc(found, pemtext.IsPrivateKey), 0); i < len(found) {
			return found[i].Bytes
		}
	}
	word, ok := v.word(partFields[c]...)
	if !ok {
		return nil
	}
	return bytes.TrimRight(word, "\r\n")
}

// Same reports whether a value has the secret part of an earlier one. Adding a field to an object
// replaces nothing.
func Same(c conclavev1.Class, earlier, v Value) bool {
	if c == conclavev1.Class_CLASS_VARIABLES {
		return keepsCredential(earlier, v)
	}
	if IsSingle(c) && Extends(earlier, v) && object.Keeps(earlier.Data, v.Data) {
		return true
	}
	if a, b := part(c, earlier), part(c, v); a != nil || b != nil || !earlier.Object || !v.Object {
		return bytes.Equal(a, b) && (a != nil || earlier.Object == v.Object)
	}
	return object.Keeps(earlier.Data, v.Data)
}

// Renewed reports whether a value has another certificate than an earlier one with the same key.
func Renewed(c conclavev1.Class, earlier, v Value) bool {
	if c != conclavev1.Class_CLASS_TLS_CERT {
		return false
	}
	before, _ := Check(c, earlier)
	after, _ := Check(c, v)
	return after > before
}

// Print is a checksum of the secret part that is never 0. It is short, so that it rules out most
// comparisons without identifying a value. It does not apply to a set of variables.
func Print(c conclavev1.Class, v Value) uint16 {
	var sum uint32
	if p := part(c, v); p != nil || !v.Object {
		sum = crc32.ChecksumIEEE(p)
	} else {
		for name, value := range object.Contents(v.Data) {
			sum += crc32.Update(crc32.ChecksumIEEE(name), crc32.IEEETable, value)
		}
	}
	return uint16(sum%(1<<14-1)) + 1
}
