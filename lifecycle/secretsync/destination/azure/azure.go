// Package azure syncs to Azure Key Vault.
package azure

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/azure"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

// Kind describes the store.
var Kind = &destination.Kind{
	Required:    []string{"url", "tenant_id", "client_id"},
	Optional:    []string{"login_url", "identity_token", "token_file"},
	Audience:    "api://AzureADTokenExchange",
	Locate:      func(d *conclavev1.SyncDestination) (string, error) { return d.Url, nil },
	Name:        strings.NewReplacer("/", "--", "_", "-", ".", "-").Replace,
	IgnoresCase: true,
	Dated:       true,
	Check: func(name string, value content.Value) error {
		return cmp.Or(azure.CheckName(name), azure.CheckValue(value.Data))
	},
	Open: open,
}

type store struct {
	*destination.Connection
	vault *azure.Vault
}

func open(c *destination.Connection) (destination.Store, error) {
	authority := cmp.Or(c.LoginUrl, azure.PublicAuthority)
	login, err := c.Transport(authority)
	if err != nil {
		return nil, err
	}
	application := azure.Application{Transport: login, Authority: authority, Tenant: c.TenantId, ClientID: c.ClientId}
	tokens := application.WithSecret(c.Secret)
	if c.Federated != nil {
		tokens = func(ctx context.Context, resource string) (string, time.Time, error) {
			assertion, err := c.Federated(ctx)
			if err != nil {
				return "", time.Time{}, err
			}
			return application.WithAssertion(assertion)(ctx, resource)
		}
	}
	transport, err := c.Transport(c.Url)
	return &store{c, &azure.Vault{Transport: transport, Tokens: tokens, URL: c.Url}}, err
}

func (s *store) Read(ctx context.Context, name, _ string) (*destination.Remote, error) {
	secret, err := destination.Fetch(ctx, s.Connection, func() (*azure.Secret, error) { return s.vault.Secret(ctx, name) })
	deleted := azure.HasCode(err, azure.SecretNotFound)
	if deleted {
		err = cloud.Retry(ctx, func() (err error) { // the vault has just responded, so a failure is no outage
			secret, err = destination.Fetch(ctx, s.Connection, func() (*azure.Secret, error) { return s.vault.DeletedSecret(ctx, name) })
			return err
		})
	}
	switch {
	case azure.HasCode(err, azure.SecretNotFound):
		return nil, nil
	case azure.HasCode(err, azure.SecretDisabled):
		return &destination.Remote{Managed: "it is disabled in the key vault"}, nil
	case err != nil:
		return nil, err
	}
	r := &destination.Remote{Owner: secret.Tags[destination.Tag], Deleted: deleted, Expires: secret.Attributes.Expires, Native: secret}
	if r.Version = secret.Version(); !deleted {
		r.Value = &content.Value{Data: []byte(secret.Value)}
	}
	if secret.Managed {
		r.Managed = "it belongs to a certificate of the key vault"
	}
	return r, nil
}

func (s *store) Write(ctx context.Context, c destination.Change) (destination.Revision, error) {
	next := azure.Secret{Value: string(c.Value.Data), Tags: map[string]string{}, Attributes: azure.Attributes{Expires: c.Expires}}
	if c.Seen != nil {
		if c.Seen.Deleted {
			if err := s.Send(ctx, func() error { return s.vault.RecoverSecret(ctx, c.Name) }); err != nil {
				return destination.Revision{}, err
			}
		}
		if before, ok := c.Seen.Native.(*azure.Secret); ok { // a new version inherits nothing
			next.ContentType = before.ContentType
			maps.Copy(next.Tags, before.Tags)
		}
	}
	next.Tags[destination.Tag] = c.Owner
	written, err := destination.Fetch(ctx, s.Connection, func() (*azure.Secret, error) { return s.vault.SetSecret(ctx, c.Name, next) })
	if azure.HasCode(err, azure.ForbiddenByPolicy) && c.Expires == 0 {
		err = fault.New(fault.Denied, "%s; if the policy requires an expiration date, set one on the secret in Conclave", err)
	}
	if err != nil {
		return destination.Revision{}, err
	}
	return destination.Revision{Version: written.Version()}, nil
}

func (s *store) Delete(ctx context.Context, name string, _ *destination.Remote) error {
	return s.Send(ctx, func() error { return s.vault.DeleteSecret(ctx, name) })
}
