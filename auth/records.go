package auth

import (
	"regexp"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Read decodes a record into empty, and reports whether there is one.
func Read[T proto.Message](tx engine.Tx, path string, empty T) (T, bool, error) {
	r, ok, err := tx.Get(path)
	if err == nil && ok {
		if err = proto.Unmarshal(r.Value, empty); err != nil {
			err = fault.Wrap(err, fault.Internal, "cannot decode a stored record: it was written by a newer version or is damaged")
		}
	}
	return empty, ok, err
}

// Write buffers a message as a record.
func Write(tx engine.Tx, path string, m proto.Message) error { return WriteUntil(tx, path, m, 0) }

// WriteUntil is Write for what ends at a time in Unix seconds.
func WriteUntil(tx engine.Tx, path string, m proto.Message, expires int64) error {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err == nil {
		tx.Put(path, &engine.Record{Index: engine.Index{Expires: expires}, Value: b})
	}
	return err
}

// Keys are the names of the records below a prefix.
func Keys(tx engine.Tx, prefix string) (names []string) {
	for path := range tx.Scan(prefix, "") {
		names = append(names, strings.TrimPrefix(path, prefix))
	}
	return names
}

var name = regexp.MustCompile(`^\w([\w.-]{0,126}\w)?$`)

// CheckName refuses what is no name of a role. Without engine.Roles.AnyCase, names that differ in
// case are those of two roles, so a rule for the path of one is not evaded by another case.
func CheckName(s string) error {
	if !name.MatchString(s) {
		return fault.New(fault.Invalid, "a name must have at most 128 letters, digits and . _ - and cannot start or end with a dot or hyphen")
	}
	return nil
}

// Display makes a name that was given from outside fit for terminals and logs.
func Display(name string) string {
	shown := []rune(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, name))
	for len(string(shown)) > 128 {
		shown = shown[:len(shown)-1]
	}
	return string(shown)
}
