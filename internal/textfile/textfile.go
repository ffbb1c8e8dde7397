// Package textfile reads text as editors, shells and mail programs save it, and bounds its size.
package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const mark = "\ufeff"

// UTF8 returns a file without its byte-order mark, and converted if that says UTF-16. Other files
// stay as they are, also those that only begin like UTF-16.
func UTF8(file []byte) []byte {
	if text, marked := bytes.CutPrefix(file, []byte(mark)); marked {
		return text
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), file)
	if err != nil || bytes.ContainsAny(text, "\x00\ufffd") || !bytes.ContainsFunc(text, func(r rune) bool { return r < utf8.RuneSelf }) {
		return file
	}
	return text
}

// Lines is UTF8 with the line ends of Unix, and without the marks of files that were joined.
func Lines(file []byte) []byte {
	text := bytes.ReplaceAll(bytes.ReplaceAll(UTF8(file), []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\n"+mark), []byte("\n"))
}

// ErrUnmarked is for what looks like UTF-16, and could be something else.
var ErrUnmarked = errors.New("it looks like UTF-16 without a byte-order mark; save it as UTF-8")

// IsUnmarked reports whether each second byte at the beginning of a file is zero.
func IsUnmarked(file []byte) bool {
	if len(file) < 8 || len(file)%2 != 0 {
		return false
	}
	for i := range 7 {
		if (file[i] == 0) == (file[i+1] == 0) {
			return false
		}
	}
	return true
}

// Read is ReadLines with the limit MaxDocument.
func Read(name string) ([]byte, error) { return MaxDocument.ReadLines(name) }

// Words reads lines that hold one word each, such as key shares, as they arrive.
type Words struct{ lines *bufio.Reader }

// NewWords reads from files that may have been joined.
func NewWords(r io.Reader) *Words {
	return &Words{bufio.NewReaderSize(transform.NewReader(r, unicode.BOMOverride(transform.Nop)), 8<<10)} // more than the decoder holds back
}

// Next returns the next line that is not empty, without what surrounds it, or io.EOF.
func (w *Words) Next() ([]byte, error) {
	for {
		line, err := w.readLine()
		if line = bytes.TrimSpace(bytes.TrimPrefix(line, []byte(mark))); len(line) > 0 && (err == nil || err == io.EOF) {
			return line, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func (w *Words) readLine() (line []byte, err error) {
	for {
		part, err := w.lines.ReadSlice('\n')
		if len(line)+len(part) > int(MaxValue) {
			return nil, MaxValue.exceededBy("a line of the input")
		}
		line = append(line, part...)
		if !errors.Is(err, bufio.ErrBufferFull) {
			return line, err
		}
	}
}

// HasBuffered reports whether input has arrived that Next has not returned.
func (w *Words) HasBuffered() bool { return w.lines.Buffered() > 0 }
