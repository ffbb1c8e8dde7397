// Package class knows what the secrets of each class look like.
//
// A class is a promise to whoever reads the secret: a tls-cert has a certificate that its key
// belongs to. Check keeps the promise at the time of writing, when the mistake is cheap, and
// derives what the value says of itself. Messages tell what is expected and never what was found,
// and no parser's error is passed on, because it could repeat a piece of the value.
package class

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
)

// Value is what is to be checked: bytes, or a JSON object that has passed object.Check.
type Value struct {
	Object bool
	Data   []byte
}

// check returns when the value stops to work, in Unix seconds, or 0 when it does not say.
type check func(Value) (expires int64, err error)

var checks = map[conclavev1.Class]check{
	conclavev1.Class_CLASS_PASSWORD:       password,
	conclavev1.Class_CLASS_API_KEY:        apiKey,
	conclavev1.Class_CLASS_TOKEN:          token,
	conclavev1.Class_CLASS_TLS_CERT:       tlsCert,
	conclavev1.Class_CLASS_SSH_KEY:        sshKey,
	conclavev1.Class_CLASS_DB_CREDENTIAL:  dbCredential,
	conclavev1.Class_CLASS_ENCRYPTION_KEY: encryptionKey,
	conclavev1.Class_CLASS_OAUTH_CLIENT:   oauthClient,
	conclavev1.Class_CLASS_VARIABLES:      variables,
}

// Check returns an error unless the value is one of the class, and when the value says by itself
// that it expires, the time in Unix seconds.
func Check(c conclavev1.Class, v Value) (expires int64, err error) {
	if c == conclavev1.Class_CLASS_UNSPECIFIED {
		return 0, nil
	}
	if err := Known(c); err != nil {
		return 0, err
	}
	if IsSingle(c) {
		v = v.plain()
	}
	return checks[c](v)
}

// IsSingle reports whether a class describes one credential, which can be a plain string.
func IsSingle(c conclavev1.Class) bool {
	return c != conclavev1.Class_CLASS_UNSPECIFIED && c != conclavev1.Class_CLASS_VARIABLES
}

// Known returns an error for a number that stands for no class.
func Known(c conclavev1.Class) error {
	if c == conclavev1.Class_CLASS_UNSPECIFIED || checks[c] != nil {
		return nil
	}
	_, err := engine.ClassNamed("")
	return err
}

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// text returns a field of an object that is a string with something in it.
func (v Value) text(name string) ([]byte, bool) {
	text, _ := object.Text(object.Get(v.Data, name))
	return text, len(text) > 0
}

// has reports whether an object has a field, of whatever type.
func (v Value) has(name string) bool { return object.Get(v.Data, name) != nil }

// word returns the one secret word that the value consists of, or that the first of the named
// fields holds.
func (v Value) word(names ...string) (word []byte, ok bool) {
	if !v.Object {
		return v.Data, len(v.Data) > 0
	}
	for _, name := range names {
		if v.has(name) {
			return v.text(name)
		}
	}
	return nil, false
}
