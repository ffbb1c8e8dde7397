package cli

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

// ReadAll returns the text of a file, or of standard input for "-", for use in one request.
func ReadAll(c *cobra.Command, file string) ([]byte, error) {
	return ReadDocument(c, file, textfile.MaxValue)
}

// ReadDocument is ReadAll for input that is parsed locally, and can be larger than a request.
func ReadDocument(c *cobra.Command, file string, limit textfile.Limit) ([]byte, error) {
	source := file
	if file != "-" {
		source = "@" + file
	}
	content, err := readSource(c, source, limit)
	if err != nil {
		return nil, err
	}
	return decodeText(source, content)
}

// ReadText reads a source, "-" or "@file", as UTF-8 without a byte-order mark.
func ReadText(c *cobra.Command, source string) ([]byte, error) {
	content, err := ReadBytes(c, source)
	if err != nil {
		return nil, err
	}
	return decodeText(source, content)
}

// ReadBytes reads a source, "-" or "@file", unaltered.
func ReadBytes(c *cobra.Command, source string) ([]byte, error) {
	return readSource(c, source, textfile.MaxValue)
}

func readSource(c *cobra.Command, source string, limit textfile.Limit) ([]byte, error) {
	if source != "-" {
		return limit.ReadFile(strings.TrimPrefix(source, "@"))
	}
	content, err := limit.ReadAll(c.InOrStdin(), "standard input")
	if Interactive() {
		for line := range bytes.SplitSeq(content, []byte("\n")) {
			if len(line) >= terminalLineLimit() {
				return nil, fmt.Errorf("the terminal cuts a line of standard input at %d bytes; use a file or a pipe", terminalLineLimit())
			}
		}
	}
	return content, err
}

func decodeText(source string, content []byte) ([]byte, error) {
	if textfile.IsUnmarked(content) {
		return nil, fmt.Errorf("%s: %w", source, textfile.ErrUnmarked)
	}
	return textfile.UTF8(content), nil
}
