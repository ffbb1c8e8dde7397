// Package plainjson writes JSON without the escapes that only HTML needs.
package plainjson

import (
	"bytes"
	"encoding/json"
	"io"
)

// Write writes a value and a line end. With an empty indent, the value is on one line.
func Write(w io.Writer, v any, indent string) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	e.SetIndent("", indent)
	return e.Encode(v)
}

// Marshal returns a value on one line, without a line end.
func Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	err := Write(&b, v, "")
	return bytes.TrimSpace(b.Bytes()), err
}
