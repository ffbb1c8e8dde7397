// Package gcpckms is the seal that encrypts with a symmetric key in Google Cloud KMS.
package gcpckms

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/google"
	"github.com/conclave-secrets/conclave/seal"
)

// Identities are the values of the setting identity.
var Identities = []string{"instance"}

// Seal implements seal.Wrapper.
type Seal struct {
	Project, Region, KeyRing, CryptoKey string
	// Endpoint replaces the public endpoint of Cloud KMS.
	Endpoint string
	TLS      cloud.TLSFiles
	// CredentialsFile is empty for the identity of the machine or pod.
	CredentialsFile string
	// MetadataHost replaces the address of the service that has that identity.
	MetadataHost string
}

// Wrap implements seal.Wrapper.
func (s Seal) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	kms, err := s.open()
	if err != nil {
		return seal.Wrapped{}, err
	}
	plaintext := b.Attach(seed)
	defer secret.Wipe(plaintext)
	version, blob, err := kms.Encrypt(ctx, plaintext)
	return seal.Wrapped{Key: kms.Key, Version: version, Blob: blob}, err
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(ctx context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	kms, err := s.open()
	if err != nil {
		return nil, err
	}
	plaintext, err := kms.Decrypt(ctx, w.Blob)
	if errors.Is(err, google.ErrCiphertext) {
		return nil, seal.ErrWrongKey
	}
	if err != nil {
		return nil, err
	}
	return b.Detach(plaintext)
}

func (s Seal) open() (*google.KMS, error) {
	transport, err := s.TLS.Transport()
	if err != nil {
		return nil, err
	}
	tokens := google.File(transport, s.CredentialsFile)
	if s.CredentialsFile == "" {
		tokens = google.Instance(cloud.Direct(), cmp.Or(s.MetadataHost, google.MetadataHost))
	}
	key := fmt.Sprintf("projects/%s/locations/%s/keyRings/%s/cryptoKeys/%s",
		url.PathEscape(s.Project), url.PathEscape(s.Region), url.PathEscape(s.KeyRing), url.PathEscape(s.CryptoKey))
	return &google.KMS{Transport: transport, Tokens: tokens, Endpoint: s.Endpoint, Key: key}, nil
}
