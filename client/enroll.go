package client

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/private"
)

// Enroll generates a key and exchanges a one-time enrollment token for a client certificate. It
// returns config with that identity and the cluster's CA. The addresses in the token apply unless
// config has some.
//
// If config.Context is set, Enroll saves the result to that context, and every client that is made
// from the context renews the certificate until it is closed. If the context was enrolled with the
// same token before, Enroll returns it unchanged.
//
//	config, err := client.Enroll(ctx, token, client.Config{Context: "/var/lib/billing/identity.json"})
func Enroll(ctx context.Context, token string, config Config) (Config, error) {
	invitation, err := enrolltoken.Parse(token)
	if err != nil {
		return Config{}, invalid("%v", err)
	}
	id := enrolltoken.ID(invitation)
	if config.Context != "" {
		if kept, err := ReadContext(config.Context); err == nil && kept.Enrollment == id {
			return kept, nil
		}
		if err := checkWritable(config.Context); err != nil {
			return Config{}, err
		}
	}
	authority, err := x509.ParseCertificate(invitation.Ca)
	if err != nil || len(authority.URIs) != 1 {
		return Config{}, invalid("the enrollment token contains no CA certificate; create a new token")
	}
	if len(config.Addresses) == 0 {
		config.Addresses = invitation.Addresses
	}
	config.CA, config.Cluster = ca.EncodeCertificates(invitation.Ca), authority.URIs[0].Host
	stranger := config.WithoutIdentity()
	stranger.Context, stranger.Namespace = "", ""
	c, err := New(stranger)
	if err != nil {
		return Config{}, err
	}
	defer c.Close()
	key, csr, err := newKey()
	if err != nil {
		return Config{}, err
	}
	host, _ := os.Hostname() // only for display
	request := &conclavev1.EnrollRequest{Token: token, Csr: csr, Host: host}
	r, err := exchange(ctx, c, "write", "sys/enrollment/enroll", request, new(conclavev1.EnrolledCertificate))
	if err != nil {
		return Config{}, err
	}
	config = config.WithoutIdentity()
	config.Certificate, config.Key, config.Enrollment = PEM(r.Certificate), key, id
	if config.Context != "" {
		file, err := WriteContext(config.Context, config)
		if err != nil {
			return Config{}, fmt.Errorf("the token is used up, but the certificate could not be saved; create a new token: %w", err)
		}
		config.savedAs(file)
		learnNodes(ctx, config)
	}
	return config, nil
}

// learnNodes sends the first request of a new context, whose addresses may fail before it is used.
func learnNodes(ctx context.Context, config Config) {
	config.Enrollment, config.FailFast, config.Timeout = "", true, patience
	if c, err := New(config); err == nil {
		_, _ = c.Sys().Status(ctx, new(conclavev1.StatusRequest))
		_ = c.Close()
	}
}

// WithoutIdentity returns the config without its credentials, to connect as another caller.
func (c Config) WithoutIdentity() Config {
	c.Certificate, c.Key, c.Identity, c.Enrollment = nil, nil, nil, ""
	c.previous, c.onRejection, c.Login = nil, nil, nil
	c.Token, c.TokenSource, c.Method, c.Role, c.Proof = "", nil, "", "", nil
	return c
}

// newKey returns a new private key and a certificate request for it.
func newKey() (key PEM, csr string, err error) {
	signer, err := ca.NewKey()
	if err != nil {
		return nil, "", err
	}
	der, err := ca.Request(signer)
	if err != nil {
		return nil, "", err
	}
	text, err := ca.EncodeKey(signer)
	if err != nil {
		return nil, "", err
	}
	return text.Expose(), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})), nil
}

// checkWritable finds a read-only directory or a full disk before a certificate is issued that
// could not be saved.
func checkWritable(name string) error {
	file, err := ContextFile(name)
	if err != nil {
		return err
	}
	trial := fmt.Sprintf("%s.trial-%d", file, os.Getpid())
	if err = private.MkdirAll(filepath.Dir(file)); err == nil {
		err = private.Replace(trial, make([]byte, 4096))
	}
	if err != nil {
		return invalid("cannot write the context %s: %v", file, err)
	}
	_ = os.Remove(trial) // a concurrent check may have removed it
	return nil
}
