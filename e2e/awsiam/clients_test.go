//go:build accept && linux

package awsiam

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/awsauth"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestVaultCLILogsInAndGetsCredentials(t *testing.T) {
	t.Parallel()
	cluster, c := start(t, 3)
	account := iamtest.New(t)
	arn := account.Add("role", "/prod/", "web")
	c.enableLogins(account.Config(), arn)
	c.write("sys/mounts/aws", fields{"type": "aws"})
	c.write("aws/config/root", account.Config())
	c.write("aws/roles/user", fields{"credential_type": "iam_user"})
	vault := vaultCLI(t, cluster, account.Session(arn, "i-1"))
	if out, err := vault("login -method=aws role=web"); err == nil || !strings.Contains(out, "specify header_value") {
		t.Errorf("without the server ID: %s", out)
	}
	if out, err := vault("login -method=aws role=web header_value=" + serverID); err != nil {
		t.Fatal(out)
	}
	account.Set(iamtest.Behavior{Lag: testsize.Rounds(19, 2)}) // 15 seconds at full size
	var response struct{ Data fields }
	if out, _ := vault("read -format=json aws/creds/user"); json.Unmarshal([]byte(out), &response) != nil {
		t.Fatal(out)
	}
	for _, issued := range []fields{response.Data, c.do("read", "aws/creds/user", nil)} {
		if keys := keysOf(issued); !account.Accepts(keys.AccessKeyID, keys.SecretAccessKey) || len(account.Users()) != 3 {
			t.Errorf("a key does not work, or a request was repeated: AWS has %v", account.Users())
		}
	}
}

func TestOIDCLibraryVerifiesIdentityTokens(t *testing.T) {
	t.Parallel()
	cluster, c := start(t, 1)
	account := iamtest.New(t)
	c.enableLogins(account.Config(), "arn:aws:iam::"+iamtest.Account+":user/admin")
	signer := awsauth.Signer{ServerID: serverID, Credentials: func(context.Context) (awsauth.Credentials, error) { return awsauth.Credentials(account.Admin), nil }}
	service := caller{t, clienttest.Connect(t, client.Config{
		Addresses: cluster.Config.Addresses, CA: cluster.Config.CA, Method: "auth/aws", Role: "web", Proof: signer.Proof(),
	})}
	issue := func() string { return service.do("read", "identity/oidc/token/app", nil)["token"].(string) }
	issuer, ctx := cluster.Vault[0]+"/v1/identity/oidc", oidc.ClientContext(t.Context(), harness.HTTPS(t, string(cluster.Config.CA)))
	discover := func(issuer string) *oidc.IDTokenVerifier {
		provider, err := oidc.NewProvider(ctx, issuer)
		if err != nil {
			t.Fatal(err)
		}
		return provider.Verifier(&oidc.Config{ClientID: "app"})
	}
	verifies := func(v *oidc.IDTokenVerifier, token string, want bool) {
		t.Helper()
		if got, err := v.Verify(ctx, token); (err == nil) != want || want && (got.Subject == "" || got.Expiry.Sub(got.IssuedAt) != 15*time.Minute) {
			t.Errorf("%+v, %v", got, err)
		}
	}
	c.write("identity/oidc/config", fields{"issuer": cluster.Vault[0]})
	for _, algorithm := range []string{"RS256", "ES256", "ES384", "ES512", "EdDSA"} {
		c.write("identity/oidc/key/k", fields{"algorithm": algorithm, "allowed_client_ids": "app"})
		c.write("identity/oidc/role/app", fields{"key": "k", "client_id": "app"})
		running, before := discover(issuer), issue()
		verifies(running, before, true)
		c.write("identity/oidc/key/k/rotate", nil)
		after := issue()
		if strings.Split(before, ".")[0] == strings.Split(after, ".")[0] {
			t.Error("the key ID is unchanged")
		}
		verifies(running, after, true)
		verifies(discover(issuer), before, true)
		verifies(discover(issuer+"/plugins"), after, false)
		c.write("identity/oidc/key/k/rotate", fields{"verification_ttl": 0})
		verifies(discover(issuer), before, false)
		verifies(running, issue(), true)
	}

	c.write("sys/namespaces/team", nil)
	c.write("team/identity/oidc/config", fields{"issuer": cluster.Vault[0]})
	verifies(discover(cluster.Vault[0]+"/v1/team/identity/oidc"), issue(), false)

	c.write("sys/auth/jwt", fields{"type": "jwt"})
	c.write("auth/jwt/role/app", fields{"role_type": "jwt", "user_claim": "sub", "bound_audiences": "app"})
	for _, allowed := range []bool{false, true} {
		c.write("auth/jwt/config", fields{
			"oidc_discovery_url": issuer, "oidc_discovery_ca_pem": string(cluster.Config.CA), "allow_loopback": true, "allow_own_issuer": allowed,
		})
		_, err := c.Call(ctx, "write", "auth/jwt/login", fields{"role": "app", "jwt": issue()})
		if (err == nil) != allowed || err != nil && !strings.Contains(err.Error(), "allow_own_issuer") {
			t.Errorf("a login with allow_own_issuer=%v: %v", allowed, err)
		}
	}
}
