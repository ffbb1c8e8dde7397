// Package azurekeyvault is the seal that encrypts with an RSA key in Azure Key Vault.
package azurekeyvault

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/azure"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// Identities are the values of Seal.Identity.
var Identities = []string{"managed", "workload"}

// InstanceMetadata is the link-local address at which Azure serves the tokens of managed
// identities.
const InstanceMetadata = "http://169.254.169.254"

// Seal implements seal.Wrapper.
type Seal struct {
	VaultURL, KeyName string
	TLS               cloud.TLSFiles
	// Authority replaces the login service of the public cloud.
	Authority          string
	TenantID, ClientID string
	// Either ClientSecretFile or Identity names the one source of credentials.
	ClientSecretFile, Identity string
	// Metadata is the address of the instance metadata service.
	Metadata string
	// Getenv reads the variables by which AKS describes a workload identity.
	Getenv func(string) string
}

var validVersion = regexp.MustCompile(`^[0-9a-zA-Z]{1,64}$`)

// Wrap implements seal.Wrapper.
func (s Seal) Wrap(ctx context.Context, seed *secret.Bytes, b seal.Binding) (seal.Wrapped, error) {
	plaintext := b.Attach(seed)
	defer secret.Wipe(plaintext)
	version, blob, err := s.call(ctx, "/wrapkey", plaintext)
	return seal.Wrapped{Key: strings.ToLower(s.vault() + s.keyPath()), Version: version, Blob: blob}, err
}

// Unwrap implements seal.Wrapper.
func (s Seal) Unwrap(ctx context.Context, w seal.Wrapped, b seal.Binding) (*secret.Bytes, error) {
	if !validVersion.MatchString(w.Version) {
		return nil, seal.ErrWrongKey
	}
	_, plaintext, err := s.call(ctx, "/"+w.Version+"/unwrapkey", w.Blob)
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

func (s Seal) call(ctx context.Context, operation string, value []byte) (version string, result []byte, err error) {
	transport, err := s.TLS.Transport()
	if err != nil {
		return "", nil, err
	}
	tokens, err := s.source(transport)
	if err != nil {
		return "", nil, err
	}
	in := map[string]string{"alg": "RSA-OAEP-256", "value": base64.RawURLEncoding.EncodeToString(value)}
	var out struct{ Kid, Value string }
	vault := azure.Vault{Transport: transport, Tokens: tokens, URL: s.vault()}
	if err := vault.Call(ctx, http.MethodPost, s.keyPath()+operation, in, &out); err != nil {
		return "", nil, err
	}
	result, err = base64.RawURLEncoding.DecodeString(strings.TrimRight(out.Value, "="))
	if version = path.Base(out.Kid); err != nil || len(result) == 0 || !validVersion.MatchString(version) {
		return "", nil, cloud.Malformed("Azure Key Vault")
	}
	return version, result, nil
}

func (s Seal) source(transport http.RoundTripper) (azure.Source, error) {
	const publicCloud = "https://login.microsoftonline.com"
	app := azure.Application{Transport: transport, Authority: cmp.Or(s.Authority, publicCloud), Tenant: s.TenantID, ClientID: s.ClientID}
	switch s.Identity {
	case "managed":
		return azure.Managed(cloud.Direct(), s.Metadata, s.ClientID), nil
	case "workload":
		app.Authority = cmp.Or(s.Authority, s.Getenv("AZURE_AUTHORITY_HOST"), publicCloud)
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
