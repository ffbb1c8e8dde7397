// Package google is a small client for Google Cloud KMS, with the sources of its access tokens.
package google

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// KMS uses one symmetric key of Cloud KMS.
type KMS struct {
	Transport http.RoundTripper
	Tokens    cloud.Login
	// Endpoint replaces the public endpoint.
	Endpoint string
	// Key has the form projects/P/locations/L/keyRings/R/cryptoKeys/K.
	Key string

	bearer cloud.Bearer
}

// ErrCiphertext is the error for a ciphertext of another key.
var ErrCiphertext = fault.New(fault.Invalid, "Cloud KMS cannot decrypt the data with this key")

// message has the fields of the requests and responses of both operations.
type message struct {
	Name       string `json:"name,omitempty"`
	Plaintext  []byte `json:"plaintext,omitempty"`
	Ciphertext []byte `json:"ciphertext,omitempty"`
}

// Encrypt uses the primary version of the key, and returns its number.
func (k *KMS) Encrypt(ctx context.Context, plaintext []byte) (version string, ciphertext []byte, err error) {
	out, err := k.call(ctx, "encrypt", message{Plaintext: plaintext})
	if _, version, _ = strings.Cut(out.Name, "/cryptoKeyVersions/"); err == nil && (version == "" || len(out.Ciphertext) == 0) {
		err = cloud.Malformed("Cloud KMS")
	}
	return version, out.Ciphertext, err
}

// Decrypt uses the version that the ciphertext names.
func (k *KMS) Decrypt(ctx context.Context, ciphertext []byte) ([]byte, error) {
	out, err := k.call(ctx, "decrypt", message{Ciphertext: ciphertext})
	if err == nil && len(out.Plaintext) == 0 {
		err = cloud.Malformed("Cloud KMS")
	}
	return out.Plaintext, err
}

// call wipes the encoded request and response.
func (k *KMS) call(ctx context.Context, operation string, in message) (out message, _ error) {
	body, err := json.Marshal(in)
	if err != nil {
		return out, err
	}
	defer clear(body)
	address := strings.TrimSuffix(cmp.Or(k.Endpoint, "https://cloudkms.googleapis.com"), "/") + "/v1/" + k.Key + ":" + operation
	send := func(token string) (*cloud.Response, error) {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
		if err != nil {
			return nil, fault.Wrap(err, fault.Unavailable, "the URL of Cloud KMS is not valid")
		}
		r.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
		return cloud.Do(k.Transport, r, 1<<20)
	}
	err = cloud.Retry(ctx, func() error {
		response, err := k.bearer.Send(ctx, k.Tokens, send, cloud.Unauthorized)
		if err != nil {
			return err
		}
		defer clear(response.Body)
		switch {
		case response.Status != http.StatusOK:
			return rejection(operation, response)
		case json.Unmarshal(response.Body, &out) != nil:
			return cloud.Malformed(response.Host)
		}
		return nil
	})
	return out, err
}

func rejection(operation string, response *cloud.Response) error {
	var body struct {
		Error struct{ Status, Message string }
	}
	_ = json.Unmarshal(response.Body, &body) // a proxy sends HTML
	if operation == "decrypt" && body.Error.Status == "INVALID_ARGUMENT" {
		return ErrCiphertext
	}
	return response.Rejection(body.Error.Status + " " + body.Error.Message)
}
