// Package plainjson writes JSON without the escapes that only HTML needs. For valid UTF-8, it
// writes the same bytes with Go 1.26 and 1.27.
package plainjson

import (
	"bytes"
	"encoding/json"
	"io"
)

// Write writes a value and a line end. With an empty indent, the value is on one line.
func Write(w io.Writer, v any, indent string) error {
	text, err := encode(v, indent)
	if err == nil {
		_, err = w.Write(text)
	}
	return err
}

// Marshal returns a value on one line, without a line end.
func Marshal(v any) ([]byte, error) {
	text, err := encode(v, "")
	return bytes.TrimSpace(text), err
}

// separators are escaped by Go 1.27 everywhere, but by Go 1.26 not in a json.RawMessage.
var separators = [...][2]string{{"\u2028", `\u2028`}, {"\u2029", `\u2029`}}

func encode(v any, indent string) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", indent)
	err := e.Encode(v)
	text := b.Bytes()
	for _, s := range separators {
		if bytes.Contains(text, []byte(s[0])) { // ReplaceAll always copies
			text = bytes.ReplaceAll(text, []byte(s[0]), []byte(s[1]))
		}
	}
	return text, err
}
