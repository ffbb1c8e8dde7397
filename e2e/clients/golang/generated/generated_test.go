// Package generated uses a cluster through vault-client-go, the client that HashiCorp generates
// from Vault's OpenAPI document. It encodes each slash in a name as %2F, and decodes answers into
// types.
package generated

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/vault-client-go"
	"github.com/hashicorp/vault-client-go/schema"
)

type fields = map[string]any

func connect(t *testing.T) *vault.Client {
	t.Parallel()
	c, err := vault.New(vault.WithEnvironment())
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// must ends the program at a call that fails; the trace has its line.
func must[T any](answer T, err error) T {
	if err != nil {
		panic(err)
	}
	return answer
}

func equal(t *testing.T, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestVersionedSecrets(t *testing.T) {
	c, ctx, at := connect(t), t.Context(), vault.WithMountPath("generated/two")
	must(c.System.MountsEnableSecretsEngine(ctx, "generated/two", schema.MountsEnableSecretsEngineRequest{Type: "kv", Options: fields{"version": "2"}}))
	for _, name := range []string{"shop/db/main", `shop/100% of CORP\ann `} {
		must(c.Secrets.KvV2Write(ctx, name, schema.KvV2WriteRequest{Data: fields{"password": "one"}}, at))
		second := schema.KvV2WriteRequest{Data: fields{"password": "two"}, Options: fields{"cas": 1}}
		equal(t, must(c.Secrets.KvV2Write(ctx, name, second, at)).Data.Version, "2")
		equal(t, must(c.Secrets.KvV2Read(ctx, name, at)).Data.Data, "map[password:two]")
		equal(t, must(c.Secrets.KvV2ReadSubkeys(ctx, name, at)).Data.Subkeys, "map[password:<nil>]")
	}
	equal(t, must(c.Secrets.KvV2List(ctx, "shop", at)).Data.Keys, `[100% of CORP\ann  db/]`)
	equal(t, must(c.Secrets.KvV2List(ctx, "shop/db", at)).Data.Keys, "[main]")

	const name = "shop/db/main"
	must(c.Secrets.KvV2WriteMetadata(ctx, name, schema.KvV2WriteMetadataRequest{MaxVersions: 5, CustomMetadata: fields{"team": "shop"}}, at))
	must(c.Secrets.KvV2Delete(ctx, name, at))
	must(c.Secrets.KvV2UndeleteVersions(ctx, name, schema.KvV2UndeleteVersionsRequest{Versions: []int32{2}}, at))
	must(c.Secrets.KvV2DestroyVersions(ctx, name, schema.KvV2DestroyVersionsRequest{Versions: []int32{1}}, at))
	about := must(c.Secrets.KvV2ReadMetadata(ctx, name, at)).Data
	equal(t, fmt.Sprint(about.CurrentVersion, about.MaxVersions, about.CustomMetadata), "2 5 map[team:shop]")
	must(c.Secrets.KvV2DeleteMetadataAndAllVersions(ctx, name, at))
	if _, err := c.Secrets.KvV2Read(ctx, name, at); !vault.IsErrorStatus(err, 404) {
		t.Errorf("a deleted secret is read with %v", err)
	}
	must(c.System.MountsDisableSecretsEngine(ctx, "generated/two"))
}

func TestPlainSecrets(t *testing.T) {
	c, ctx, at := connect(t), t.Context(), vault.WithMountPath("generated-one")
	must(c.System.MountsEnableSecretsEngine(ctx, "generated-one", schema.MountsEnableSecretsEngineRequest{Type: "kv"}))
	equal(t, must(c.System.MountsListSecretsEngines(ctx)).Data["generated-one/"].(fields)["type"], "kv")
	must(c.Secrets.KvV1Write(ctx, "shop/db", fields{"password": "one"}, at))
	equal(t, must(c.Secrets.KvV1Read(ctx, "shop/db", at)).Data, "map[password:one]")
	equal(t, must(c.Secrets.KvV1List(ctx, "shop", at)).Data.Keys, "[db]")
	wrapped := must(c.Secrets.KvV1Read(ctx, "shop/db", at, vault.WithResponseWrapping(time.Minute)))
	equal(t, must(vault.Unwrap[fields](ctx, c, wrapped.WrapInfo.Token)).Data, "map[password:one]")
	must(c.Secrets.KvV1Delete(ctx, "shop/db", at))
}

func TestPoliciesAndTokens(t *testing.T) {
	c, ctx, at := connect(t), t.Context(), vault.WithMountPath("secret")
	const rules = `path "secret/data/generated/*" { capabilities = ["read"] }
path "secret/data/generated/board/pay" { capabilities = ["deny"] }`
	must(c.System.PoliciesWriteAclPolicy(ctx, "generated", schema.PoliciesWriteAclPolicyRequest{Policy: rules}))
	equal(t, must(c.System.PoliciesReadAclPolicy(ctx, "generated")).Data.Policy, rules)
	equal(t, slices.Contains(must(c.System.PoliciesListAclPolicies(ctx)).Data.Keys, "generated"), "true")
	for _, name := range []string{"generated/shop/db", "generated/board/pay"} {
		must(c.Secrets.KvV2Write(ctx, name, schema.KvV2WriteRequest{Data: fields{"a": "b"}}, at))
	}
	made := must(c.Auth.TokenCreate(ctx, schema.TokenCreateRequest{Policies: []string{"generated"}, Ttl: "1h"}))
	as := vault.WithToken(made.Auth.ClientToken)
	must(c.Secrets.KvV2Read(ctx, "generated/shop/db", at, as))
	if _, err := c.Secrets.KvV2Read(ctx, "generated/board/pay", at, as); !vault.IsErrorStatus(err, 403) {
		t.Errorf("a denied secret is read with %v", err)
	}
	equal(t, must(c.Auth.TokenLookUpSelf(ctx, as)).Data["policies"], "[default generated]")
	equal(t, must(c.Auth.TokenRenewSelf(ctx, schema.TokenRenewSelfRequest{Increment: "2h"}, as)).Auth.LeaseDuration, "7200")
	must(c.Auth.TokenRevokeSelf(ctx, as))
	must(c.System.PoliciesDeleteAclPolicy(ctx, "generated"))
}

func TestLogins(t *testing.T) {
	c, ctx := connect(t), t.Context()
	equal(t, must(c.System.SealStatus(ctx)).Data.Sealed, "false")

	at := vault.WithMountPath("generated/people")
	must(c.System.AuthEnableMethod(ctx, "generated/people", schema.AuthEnableMethodRequest{Type: "userpass"}))
	const password = "correct horse battery"
	must(c.Auth.UserpassWriteUser(ctx, "ann", schema.UserpassWriteUserRequest{Password: password, TokenPolicies: []string{"shop"}}, at))
	equal(t, must(c.Auth.UserpassLogin(ctx, "ann", schema.UserpassLoginRequest{Password: password}, at)).Auth.Policies, "[default shop]")

	at = vault.WithMountPath("generated/services")
	must(c.System.AuthEnableMethod(ctx, "generated/services", schema.AuthEnableMethodRequest{Type: "approle"}))
	must(c.Auth.AppRoleWriteRole(ctx, "shop", schema.AppRoleWriteRoleRequest{TokenPolicies: []string{"shop"}, TokenTtl: "10m"}, at))
	// AppRoleWriteSecretId of this client takes secret_id_ttl for text, and Vault answers a number.
	secret := must(c.Write(ctx, "auth/generated/services/role/shop/secret-id", nil)).Data["secret_id"].(string)
	login := schema.AppRoleLoginRequest{RoleId: must(c.Auth.AppRoleReadRoleId(ctx, "shop", at)).Data.RoleId, SecretId: secret}
	equal(t, must(c.Auth.AppRoleLogin(ctx, login, at)).Auth.LeaseDuration, "600")
}
