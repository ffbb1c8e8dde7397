package azure

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// MaxValue is the size limit of a secret, in bytes.
const MaxValue = 25 << 10

// Codes for HasCode. A deleted secret blocks its name until it is recovered or purged. Deletion and
// recovery continue after their response, and cause fault.Unavailable in the meantime.
const (
	SecretNotFound        = "SecretNotFound"
	SecretDisabled        = "SecretDisabled"
	DeletedButRecoverable = "ObjectIsDeletedButRecoverable"
	BeingDeleted          = "ObjectIsBeingDeleted"
	BeingRecovered        = "ObjectIsBeingRecovered"
)

// Secret is one version of a secret. Lists and deleted secrets have no values.
type Secret struct {
	// ID is the URL of the secret or version.
	ID          string            `json:"id,omitempty"`
	Value       string            `json:"value"`
	ContentType string            `json:"contentType,omitempty"`
	Tags        map[string]string `json:"tags,omitempty"`
	// Managed is set for the secret behind a certificate.
	Managed    bool       `json:"managed,omitempty"`
	Attributes Attributes `json:"attributes,omitzero"`
}

// Attributes has times in seconds since 1970.
type Attributes struct {
	Enabled   bool  `json:"enabled"`
	Created   int64 `json:"created,omitempty"`
	Updated   int64 `json:"updated,omitempty"`
	NotBefore int64 `json:"nbf,omitempty"`
	Expires   int64 `json:"exp,omitempty"`
}

func (s Secret) parts() (name, version string) {
	_, rest, _ := strings.Cut(strings.TrimPrefix(s.ID, "https://"), "/secrets/")
	name, version, _ = strings.Cut(rest, "/")
	return name, version
}

// Name returns the name in the ID.
func (s Secret) Name() string {
	name, _ := s.parts()
	return name
}

// Version returns the version in the ID. The list of secrets has none.
func (s Secret) Version() string {
	_, version := s.parts()
	return version
}

var validName = lazyregexp.New(`^[0-9A-Za-z-]{1,127}$`)

// CheckName rejects a name that Key Vault does not accept. Names are not case-sensitive.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return fault.New(fault.Invalid, "a name in Azure Key Vault must have 1 to 127 letters, digits and hyphens")
	}
	return nil
}

// CheckValue rejects a value that Key Vault cannot store unchanged.
func CheckValue(value []byte) error {
	switch {
	case len(value) > MaxValue:
		return fault.New(fault.Invalid, "the value has %d bytes; the limit of Azure Key Vault is %d", len(value), MaxValue)
	case !utf8.Valid(value):
		return fault.New(fault.Invalid, "the value is binary, and Azure Key Vault stores only text; encode it as base64")
	}
	return nil
}

// Secrets returns a page of secrets, which can be empty. Next is empty for the first page and after
// the last.
func (v *Vault) Secrets(ctx context.Context, next string) ([]Secret, string, error) {
	return v.page(ctx, "/secrets", next)
}

// Versions returns a page of a secret's versions, like Secrets. They are in no particular order.
func (v *Vault) Versions(ctx context.Context, name, next string) ([]Secret, string, error) {
	if err := CheckName(name); err != nil {
		return nil, "", err
	}
	return v.page(ctx, "/secrets/"+name+"/versions", next)
}

// page uses only the query of nextLink, so that a response cannot send the token to another host.
func (v *Vault) page(ctx context.Context, path, query string) ([]Secret, string, error) {
	if query == "" {
		query = "api-version=7.4&maxresults=25"
	}
	var out struct {
		Value    []Secret
		NextLink string
	}
	if err := v.send(ctx, http.MethodGet, path+"?"+query, nil, &out); err != nil {
		return nil, "", err
	}
	link, err := url.Parse(out.NextLink)
	if err != nil || out.Value == nil || link.RawQuery == query || out.NextLink != "" && link.RawQuery == "" {
		return nil, "", cloud.Malformed(v.URL)
	}
	return out.Value, link.RawQuery, nil
}

// Secret returns the latest version of a secret.
func (v *Vault) Secret(ctx context.Context, name string) (*Secret, error) {
	return v.one(ctx, http.MethodGet, "/secrets/", name, "", nil)
}

// SetSecret adds a version, also if the value is unchanged. Tags belong to the version.
func (v *Vault) SetSecret(ctx context.Context, name string, s Secret) (*Secret, error) {
	if err := CheckValue([]byte(s.Value)); err != nil {
		return nil, err
	}
	return v.one(ctx, http.MethodPut, "/secrets/", name, "", Secret{Value: s.Value, ContentType: s.ContentType, Tags: s.Tags})
}

// DeleteSecret soft-deletes a secret with all its versions.
func (v *Vault) DeleteSecret(ctx context.Context, name string) error {
	_, err := v.one(ctx, http.MethodDelete, "/secrets/", name, "", nil)
	return err
}

// DeletedSecret describes the latest version of a deleted secret.
func (v *Vault) DeletedSecret(ctx context.Context, name string) (*Secret, error) {
	return v.one(ctx, http.MethodGet, "/deletedsecrets/", name, "", nil)
}

// RecoverSecret starts to undo a deletion.
func (v *Vault) RecoverSecret(ctx context.Context, name string) error {
	_, err := v.one(ctx, http.MethodPost, "/deletedsecrets/", name, "/recover", nil)
	return err
}

// one sends a request whose response must describe the named secret.
func (v *Vault) one(ctx context.Context, method, collection, name, suffix string, in any) (*Secret, error) {
	if err := CheckName(name); err != nil {
		return nil, err
	}
	out := new(Secret)
	if err := v.Call(ctx, method, collection+name+suffix, in, out); err != nil {
		return nil, err
	}
	if !strings.EqualFold(out.Name(), name) {
		return nil, cloud.Malformed(v.URL)
	}
	return out, nil
}
