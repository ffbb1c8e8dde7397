// Package awskms is the seal that encrypts with a symmetric key in AWS KMS.
package awskms

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws/ambient"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/seal"
)

// Identities are the values of Seal.Identity.
var Identities = []string{"instance", "web_identity", "container", "environment"}

// Seal implements seal.Wrapper.
type Seal struct {
	// KeyID is the ID, alias or ARN of the key.
	KeyID, Region string
	// Endpoint replaces the public endpoint of KMS.
	Endpoint string
	TLS      cloud.TLSFiles
	// Either CredentialsFile or Identity names the one source of credentials.
	CredentialsFile, Identity string
	// Getenv reads the variables by which AWS describes an identity.
	Getenv func(string) string
}

// message has the fields of the requests and responses of Encrypt and Decrypt.
type message struct {
	KeyID             string            `json:"KeyId"`
	EncryptionContext map[string]string `json:",omitempty"`
	Plaintext         []byte            `json:",omitempty"`
	CiphertextBlob    []byte            `json:",omitempty"`
}

// Wrap implements seal.Wrapper. The result names the ARN, because an alias can be moved.
func (s Seal) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	out, err := s.call(ctx, "Encrypt", message{KeyID: s.KeyID, Plaintext: seed.Expose()}, b)
	if err == nil && (!strings.HasPrefix(out.KeyID, "arn:") || len(out.CiphertextBlob) == 0) {
		err = cloud.Malformed("AWS KMS")
	}
	// KMS keeps all versions of a key's material, so a rotation needs no new file.
	return seal.Wrapped{Key: out.KeyID, Version: "all", Blob: out.CiphertextBlob}, err
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(ctx context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	out, err := s.call(ctx, "Decrypt", message{KeyID: s.inRegion(w.Key), CiphertextBlob: w.Blob}, b)
	if e, ok := errors.AsType[*aws.Error](err); ok && (e.Code == "InvalidCiphertextException" || e.Code == "IncorrectKeyException") {
		return nil, seal.ErrWrongKey
	}
	if err != nil {
		return nil, err
	}
	if len(out.Plaintext) != seal.KeySize {
		return nil, cloud.Malformed("AWS KMS")
	}
	return secret.Own(out.Plaintext), nil
}

func (s Seal) call(ctx context.Context, action string, in message, b seal.Binding) (out message, err error) {
	transport, err := s.TLS.Transport()
	if err != nil {
		return out, err
	}
	in.EncryptionContext = map[string]string{"conclave-cluster": b.Cluster, "conclave-node": b.Node, "conclave-seal": b.Seal}
	client := aws.Client{Transport: transport, Credentials: aws.Cached(s.source(transport)), Service: "kms", Target: "TrentService", Region: s.Region, Endpoint: s.Endpoint}
	retrying, cancel := context.WithTimeout(ctx, 2*time.Second) // the node has other seals, and tries again
	defer cancel()
	err = cloud.Retry(retrying, func() error { return client.Call(ctx, action, in, &out) })
	return out, err
}

func (s Seal) source(transport *http.Transport) aws.Issuer {
	switch p := (ambient.Process{Transport: transport, Getenv: s.Getenv, Region: s.Region}); s.Identity {
	case "instance":
		return p.Instance
	case "web_identity":
		return p.WebIdentity
	case "container":
		return p.Container
	case "environment":
		return p.Environment
	}
	return ambient.File(s.CredentialsFile)
}

// inRegion returns the ARN of a multi-Region key's replica in the seal's region. KMS rejects the
// ARNs of other regions.
func (s Seal) inRegion(arn string) string {
	parts := strings.Split(arn, ":")
	if len(parts) == 6 && strings.HasPrefix(parts[5], "key/mrk-") {
		parts[3] = s.Region
	}
	return strings.Join(parts, ":")
}
