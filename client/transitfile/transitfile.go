// Package transitfile encrypts streams of any size with a transit key, in constant memory.
//
// The result is an age file (https://age-encryption.org/v1). Only its random file key goes to the
// cluster, and the header has the ciphertext of that key:
//
//	-> conclave-transit transit%2Fkeys%2Forders
//	BASE64("vault:v1:...")
package transitfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"

	"filippo.io/age"

	"github.com/conclave-secrets/conclave/client"
)

const stanzaType = "conclave-transit"

// Encrypt returns a writer that encrypts to dst. The output is complete once the writer is closed.
func Encrypt(ctx context.Context, key *client.TransitKey, dst io.Writer, options ...client.TransitOption) (io.WriteCloser, error) {
	return age.Encrypt(dst, &wrapper{ctx, key, options})
}

// Decrypt returns a reader of the plaintext. The reader fails if src was altered or truncated, but
// only when it gets there: discard what it has returned unless it reaches io.EOF.
func Decrypt(ctx context.Context, key *client.TransitKey, src io.Reader, options ...client.TransitOption) (io.Reader, error) {
	return age.Decrypt(src, &wrapper{ctx, key, options})
}

// wrapper is an age.Recipient and an age.Identity, whose methods take no context.
type wrapper struct {
	ctx     context.Context
	key     *client.TransitKey
	options []client.TransitOption
}

func (w *wrapper) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	ciphertext, err := w.key.Encrypt(w.ctx, fileKey, w.options...)
	if err != nil {
		return nil, err
	}
	return []*age.Stanza{{Type: stanzaType, Args: []string{url.PathEscape(w.key.Path())}, Body: []byte(ciphertext)}}, nil
}

// Unwrap uses the caller's key, whichever the file names: keys can be renamed and moved.
func (w *wrapper) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	for _, s := range stanzas {
		if s.Type != stanzaType || len(s.Args) != 1 {
			continue
		}
		fileKey, err := w.key.Decrypt(w.ctx, string(s.Body), w.options...)
		if named, _ := url.PathUnescape(s.Args[0]); err != nil && named != w.key.Path() {
			return nil, fmt.Errorf("%w (the file names the key %.300q)", err, named)
		}
		return fileKey, err
	}
	return nil, errors.New("the file was encrypted with age, but not with a transit key")
}
