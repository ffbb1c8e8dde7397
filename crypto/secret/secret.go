// Package secret holds bytes that must not be seen: they print as "[secret]", refuse to be
// marshalled and are wiped after use.
//
// Wiping is a best effort in Go: the collector does not move heap objects, but growing slices,
// string conversions and buffers of other packages leave copies. Whoever exposes the bytes keeps
// the exposure short and makes no string of it.
package secret

import (
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
)

// Bytes is a secret of any length. The zero value is empty.
type Bytes struct{ b []byte }

// Own takes b over: the caller must not use it afterwards.
func Own(b []byte) *Bytes { return &Bytes{b} }

// Copy returns a secret with its own copy of b.
func Copy(b []byte) *Bytes { return &Bytes{append([]byte(nil), b...)} }

// Expose returns the bytes themselves, valid until Wipe. They must not be altered.
func (s *Bytes) Expose() []byte {
	if s == nil {
		return nil
	}
	return s.b
}

// Len is the number of bytes.
func (s *Bytes) Len() int { return len(s.Expose()) }

// Equal compares in constant time.
func (s *Bytes) Equal(o *Bytes) bool { return subtle.ConstantTimeCompare(s.Expose(), o.Expose()) == 1 }

// Wipe overwrites the bytes with zeros and empties the secret.
func (s *Bytes) Wipe() {
	if s != nil {
		Wipe(s.b)
		s.b = nil
	}
}

// Wipe overwrites b with zeros.
func Wipe(b []byte) {
	clear(b)
	runtime.KeepAlive(b)
}

const hidden = "[secret]"

// These have value receivers, so that a dereferenced secret is hidden too.

func (Bytes) String() string               { return hidden }
func (Bytes) Format(f fmt.State, _ rune)   { _, _ = f.Write([]byte(hidden)) }
func (Bytes) LogValue() slog.Value         { return slog.StringValue(hidden) }
func (Bytes) MarshalJSON() ([]byte, error) { return nil, errMarshal }
func (Bytes) MarshalText() ([]byte, error) { return nil, errMarshal }

var errMarshal = errors.New("a secret cannot be marshaled")
