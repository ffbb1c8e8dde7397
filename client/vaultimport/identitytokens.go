package vaultimport

import (
	"context"
	"encoding/json"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

var (
	signingKeyRoute   = routeOf(new(conclavev1.IdentityTokenKey))
	identityRoleRoute = routeOf(new(conclavev1.IdentityTokenRole))
)

// identityTokens copies the roles of identity tokens, and the settings of their keys.
func (i *importer) identityTokens(ctx context.Context) error {
	keys := map[string]outcome{}
	err := i.all(ctx, "identity/oidc/role", 1, func(ctx context.Context, name string) error {
		path := "identity/oidc/role/" + name
		fields, err := i.settings(ctx, path)
		if err != nil || fields == nil {
			return err
		}
		var role struct{ Key, Template string }
		if err := json.Unmarshal(encode(fields), &role); err != nil {
			return err
		}
		if _, seen := keys[role.Key]; !seen {
			if keys[role.Key], err = i.signingKey(ctx, role.Key); err != nil {
				return err
			}
		}
		if keys[role.Key] == behind { // it may allow other client IDs
			i.left(path, "its signing key is not imported: make the key's settings match the source and run the import again")
			return nil
		}
		fields["template"], _ = json.Marshal(i.translated(role.Template)) // a string always encodes
		_, err = i.adopt(ctx, thing{kind: "roles", path: path, route: identityRoleRoute, fields: fields})
		return err
	})
	if err != nil {
		return err
	}
	err = i.all(ctx, "identity/oidc/key", 1, func(ctx context.Context, name string) (err error) {
		if _, seen := keys[name]; !seen && (i.Snapshot != nil && name != "default" || i.ledger.get("identity/oidc/key/"+name) != nil) {
			_, err = i.signingKey(ctx, name)
		}
		return err
	})
	if err != nil || len(keys) == 0 {
		return err
	}
	if i.Snapshot != nil {
		return i.tokenIssuer(ctx)
	}
	config, err := i.have(ctx, "identity/oidc/config")
	if fieldOf(config, "issuer") == `""` {
		i.left("identity/oidc/config", "signing keys cannot be read: import with --snapshot, or write the issuer here and let verifiers trust it")
	}
	return err
}

func (i *importer) signingKey(ctx context.Context, name string) (outcome, error) {
	path := "identity/oidc/key/" + name
	fields, err := i.settings(ctx, path)
	if err != nil || fields == nil {
		return behind, err
	}
	return i.adopt(ctx, thing{kind: "settings", path: path, route: signingKeyRoute, fields: fields})
}

// tokenIssuer writes the issuer in effect, which by default comes from the source's api_addr.
func (i *importer) tokenIssuer(ctx context.Context) error {
	const path = "identity/oidc/config"
	discovery, err := i.from.request(ctx, "identity/oidc/.well-known/openid-configuration", "", nil)
	if err != nil {
		return err
	}
	var theirs, ours struct {
		Issuer string `json:"issuer"`
	}
	theirs.Issuer = strings.TrimSuffix(discovery.Issuer, "/v1/identity/oidc")
	if _, ok, err := i.find(ctx, path, &ours); !ok || err != nil {
		return err
	}
	_, err = i.reconcile(ctx, item{kind: "settings", path: path, form: tokenIssuerForm, source: theirs, exists: ours.Issuer != "", equal: ours == theirs, write: i.writing(path, theirs)})
	return err
}
