package generic

import (
	"bytes"
	"encoding/json"
	"net/http"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// document returns the body of a response that is a file, such as that of ssh/public_key or
// pki/crl/pem. It returns nil for other responses, and for a body that would garble a terminal.
func document(output json.RawMessage, terminal bool) []byte {
	var fields cli.Object
	var raw struct {
		Status      *int
		ContentType string `json:"content_type"`
		Body        []byte
		Headers     []cli.Object
	}
	if json.Unmarshal(output, &fields) != nil || len(fields) != 4 || json.Unmarshal(output, &raw) != nil ||
		raw.Status == nil || raw.ContentType == "" || raw.Headers == nil || len(raw.Body) == 0 {
		return nil
	}
	binary := !utf8.Valid(raw.Body) || bytes.ContainsFunc(raw.Body, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) })
	switch {
	case *raw.Status != 0 && *raw.Status != http.StatusOK, binary && terminal:
		return nil
	case !binary && !bytes.HasSuffix(raw.Body, []byte("\n")):
		return append(raw.Body, '\n')
	}
	return raw.Body
}
