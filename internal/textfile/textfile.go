// Package textfile reads text as editors, shells and mail programs save it.
package textfile

import (
	"bytes"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// UTF8 returns a file without its byte-order mark, and converted if that says UTF-16. Other files
// stay as they are.
func UTF8(file []byte) []byte {
	if text, marked := bytes.CutPrefix(file, []byte("\ufeff")); marked {
		return text
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), file)
	if err != nil {
		return file
	}
	return text
}

// Lines is UTF8 with the line ends of Unix.
func Lines(file []byte) []byte {
	return bytes.ReplaceAll(bytes.ReplaceAll(UTF8(file), []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
}
