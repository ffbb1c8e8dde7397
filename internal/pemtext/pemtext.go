// Package pemtext reads certificates and private keys in PEM format, as people save and paste them.
// encoding/pem silently skips a block that follows a byte-order mark, is indented or is damaged.
package pemtext

import (
	"bytes"
	"cmp"
	"encoding/pem"
	"fmt"
	"unicode"
)

const (
	dashes = "-----"
	begin  = dashes + "BEGIN "
	end    = dashes + "END "
	mark   = '\ufeff'
)

// Blocks returns the intact blocks of a text, and an error if a block is damaged. It accepts
// byte-order marks, any line ends, indentation, and text or nothing between blocks. It skips a
// block that is commented out with "#".
//
// A caller that loads stored text ignores the error, because releases have stored damaged blocks.
func Blocks(text []byte) (blocks []*pem.Block, err error) {
	parts := bytes.Split(text, []byte(begin))
	if bytes.Contains(parts[0], []byte(end)) {
		err = errBoundary(1)
	}
	for n := 1; n < len(parts); n++ {
		if endsInComment(parts[n-1]) {
			continue
		}
		kind, rest, _ := bytes.Cut(parts[n], []byte(dashes))
		body, rest, _ := bytes.Cut(rest, []byte(end))
		if !bytes.Contains(rest, []byte(dashes)) {
			err = cmp.Or(err, errBoundary(n))
			continue
		}
		if block := decode(kind, body); block != nil {
			blocks = append(blocks, block)
		} else {
			err = cmp.Or(err, fmt.Errorf("PEM block %d is not valid base64; copy the file again", n))
		}
		if bytes.Contains(rest, []byte(end)) {
			err = cmp.Or(err, errBoundary(n+1))
		}
	}
	return blocks, err
}

func errBoundary(n int) error {
	return fmt.Errorf("PEM block %d lacks an intact BEGIN or END line; copy the whole file again", n)
}

func endsInComment(text []byte) bool {
	line := text[bytes.LastIndexAny(text, "\r\n")+1:]
	return bytes.HasPrefix(bytes.TrimLeft(line, " \t"+string(mark)), []byte("#"))
}

func decode(kind, body []byte) *pem.Block {
	clean := fmt.Appendf(make([]byte, 0, len(body)+2*len(kind)+64), "%s%s%s\n", begin, kind, dashes)
	for line := range bytes.FieldsFuncSeq(body, separatesLines) {
		if line = bytes.TrimSpace(line); len(line) > 0 {
			clean = append(append(clean, line...), '\n')
		}
	}
	clean = fmt.Appendf(clean, "%s%s%s\n", end, kind, dashes)
	defer clear(clean) // it can be a private key
	block, _ := pem.Decode(clean)
	return block
}

// separatesLines excludes spaces and tabs, which headers contain.
func separatesLines(r rune) bool {
	isBlank := r == ' ' || r == '\t'
	return r == mark || unicode.IsSpace(r) && !isBlank
}

// Normalize returns a text in which encoding/pem finds all blocks. A text that already is one stays
// as it is, so that a setting reads back as it was written.
func Normalize(text string) (string, error) {
	blocks, err := Blocks([]byte(text))
	if err != nil {
		return "", err
	}
	found := 0
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		found++
	}
	if found == len(blocks) {
		return text, nil
	}
	return string(encode(blocks)), nil
}

func encode(blocks []*pem.Block) (text []byte) {
	for _, block := range blocks {
		text = append(text, pem.EncodeToMemory(block)...)
	}
	return text
}
