// Package azurekeyvault is the seal that encrypts with an RSA key in Azure Key Vault.
package azurekeyvault

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/azure"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/seal"
)

// Identities are the values of Seal.Identity.
var Identities = []string{"managed", "workload"}

// Seal implements seal.Wrapper.
type Seal struct {
	VaultURL, KeyName string
	TLS               cloud.TLSFiles
	// Authority replaces the login service of the public cloud.
	Authority          string
	TenantID, ClientID string
	// Either ClientSecretFile or Identity names the one source of credentials.
	ClientSecretFile, Identity string
	// Metadata reaches the service of a managed identity.
	Metadata http.RoundTripper
	// Getenv reads the variables by which AKS describes a workload identity.
	Getenv func(string) string
}

var validVersion = lazyregexp.New(`^[0-9a-zA-Z]{1,64}$`)

// Wrap implements seal.Wrapper.
func (s Seal) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	plaintext := b.Attach(seed)
	defer secret.Wipe(plaintext)
	vault, err := s.open()
	if err != nil {
		return seal.Wrapped{}, err
	}
	version, blob, err := vault.WrapKey(ctx, s.KeyName, plaintext)
	if err == nil && !validVersion.MatchString(version) {
		err = cloud.Malformed("Azure Key Vault")
	}
	return seal.Wrapped{Key: strings.ToLower(s.vault() + s.keyPath()), Version: version, Blob: blob}, err
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(ctx context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	if !validVersion.MatchString(w.Version) {
		return nil, seal.ErrWrongKey
	}
	vault, err := s.open()
	if err != nil {
		return nil, err
	}
	plaintext, err := vault.UnwrapKey(ctx, s.KeyName, w.Version, w.Blob)
	if e, ok := errors.AsType[*azure.Error](err); ok && e.Code == "BadParameter" {
		return nil, seal.ErrWrongKey
	}
	if err != nil {
		return nil, err
	}
	return b.Detach(plaintext)
}

func (s Seal) vault() string   { return strings.TrimSuffix(s.VaultURL, "/") }
func (s Seal) keyPath() string { return "/keys/" + url.PathEscape(s.KeyName) }

func (s Seal) open() (*azure.Vault, error) {
	transport, err := s.TLS.Transport()
	if err != nil {
		return nil, err
	}
	tokens, err := s.source(transport)
	return &azure.Vault{Transport: transport, Tokens: tokens, URL: s.vault()}, err
}

func (s Seal) source(transport http.RoundTripper) (azure.Source, error) {
	app := azure.Application{Transport: transport, Authority: cmp.Or(s.Authority, azure.PublicAuthority), Tenant: s.TenantID, ClientID: s.ClientID}
	switch s.Identity {
	case "managed":
		return azure.Managed(s.Metadata, s.ClientID), nil
	case "workload":
		app.Authority = cmp.Or(s.Authority, s.Getenv("AZURE_AUTHORITY_HOST"), azure.PublicAuthority)
		app.Tenant, app.ClientID = cmp.Or(s.TenantID, s.Getenv("AZURE_TENANT_ID")), cmp.Or(s.ClientID, s.Getenv("AZURE_CLIENT_ID"))
		tokenFile := s.Getenv("AZURE_FEDERATED_TOKEN_FILE")
		if app.Tenant == "" || app.ClientID == "" || tokenFile == "" {
			return nil, fault.New(fault.Denied, "AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_FEDERATED_TOKEN_FILE are not all set")
		}
		if err := cloud.CheckURL(app.Authority); err != nil {
			return nil, fault.New(fault.Denied, "AZURE_AUTHORITY_HOST %v", err)
		}
		token, err := cloud.ReadToken(tokenFile)
		return app.WithAssertion(token), err
	}
	clientSecret, err := cloud.ReadToken(s.ClientSecretFile)
	return app.WithSecret(clientSecret), err
}
