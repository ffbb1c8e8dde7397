package vaultsnapshot

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
)

// TransitSeal is the Seal of a Vault that another server's transit engine unseals.
type TransitSeal struct {
	// Token is empty if the configuration does not contain it.
	Token string

	endpoint, namespace string
	tls                 cloud.TLSFiles
}

// ParseTransitSeal finds the transit seal in Vault's server configuration.
func ParseTransitSeal(text []byte) (*TransitSeal, error) {
	settings, err := sealSettings(text, "transit")
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"address", "mount_path", "key_name"} {
		if settings[name] == "" {
			return nil, fmt.Errorf("the seal block has no value for %s; add it to a copy of the file", name)
		}
	}
	address, err := url.Parse(settings["address"])
	if err != nil || address.Host == "" || address.Scheme != "https" && address.Scheme != "http" {
		return nil, errors.New("the seal's address must be a URL, such as https://vault.example.com:8200")
	}
	return &TransitSeal{
		Token: settings["token"], namespace: settings["namespace"],
		endpoint: address.JoinPath("v1", settings["mount_path"], "decrypt", settings["key_name"]).String(),
		tls:      cloud.TLSFiles{CA: settings["tls_ca_cert"], Certificate: settings["tls_client_cert"], Key: settings["tls_client_key"], ServerName: settings["tls_server_name"]},
	}, nil
}

// Decrypt implements Seal.
func (s *TransitSeal) Decrypt(ctx context.Context, value Encrypted) ([]byte, error) {
	plaintext, err := s.request(ctx, value.Ciphertext)
	if err != nil {
		return nil, fmt.Errorf("the transit seal cannot decrypt the snapshot: %w; check the seal's address, key and token", err)
	}
	return plaintext, nil
}

func (s *TransitSeal) request(ctx context.Context, ciphertext []byte) ([]byte, error) {
	transport, err := s.tls.Transport()
	if err != nil {
		return nil, err
	}
	body, _ := json.Marshal(map[string]string{"ciphertext": string(ciphertext)}) // strings always encode
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.endpoint, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("X-Vault-Token", s.Token)
	r.Header.Set("X-Vault-Request", "true")
	if s.namespace != "" {
		r.Header.Set("X-Vault-Namespace", s.namespace)
	}
	status, response, err := cloud.Send(transport, r)
	defer secret.Wipe(response)
	var out struct{ Data struct{ Plaintext []byte } }
	switch {
	case err != nil:
		return nil, err
	case status != http.StatusOK:
		return nil, cloud.Rejection(r.URL.Host, status, "")
	case json.Unmarshal(response, &out) != nil || len(out.Data.Plaintext) == 0:
		return nil, cloud.Malformed(r.URL.Host)
	}
	return out.Data.Plaintext, nil
}
