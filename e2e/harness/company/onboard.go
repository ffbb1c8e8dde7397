//go:build linux

package company

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// setUp follows docs/get-started/setup.md.
func (c *Company) setUp() {
	invitations := c.Cluster.SetUp("--operator", "olga,alice,bob", "--team=", "--backup", c.Backups)
	c.acceptOperator(c.newUser("olga", c.Cluster.Home()), invitations)
	c.Cluster.SetUpOthers()
	c.saveCA()
	c.Alice, c.Bob = c.acceptOperator(c.NewUser("alice"), invitations), c.acceptOperator(c.NewUser("bob"), invitations)
}

// acceptOperator makes the context ops the default, so that tests need no --context.
func (c *Company) acceptOperator(u *User, invitations map[string]string) *User {
	u.Password = "silver bucket under the stairs"
	u.accept(invitations[u.Name])
	contexts := filepath.Join(u.Home, ".config", "conclave")
	if err := os.Rename(filepath.Join(contexts, "ops.json"), filepath.Join(contexts, "default.json")); err != nil {
		c.t.Fatal(err)
	}
	return u
}

func (u *User) accept(invitation string) {
	t := u.company.t
	_, codes := harness.AcceptInvitation(t, u.command(t.Context(), []string{"login", "--timeout", "2m"}), strings.TrimSpace(invitation), u.Password)
	u.recoveryCodes = make(chan string, len(codes))
	for _, code := range codes {
		u.recoveryCodes <- code
	}
}

// Passcode uses up a recovery code, because an app has only one passcode in 30 seconds. It is empty
// if the user has none.
func (u *User) Passcode() string {
	select {
	case code := <-u.recoveryCodes:
		return code
	default:
		return ""
	}
}

// The team payments has handwritten roles. Tests of generated roles create their own team.
const (
	leadPolicy = `path "secret/data/payments/*"           { capabilities = ["create", "read", "update", "patch", "delete"] }
path "secret/metadata/payments/*"       { capabilities = ["create", "read", "update", "patch", "list"] }
path "secret/search/payments/*"         { capabilities = ["list"] }
path "secret/subkeys/payments/*"        { capabilities = ["read"] }
path "secret/delete/payments/*"         { capabilities = ["update"] }
path "secret/undelete/payments/*"       { capabilities = ["update"] }
path "sys/apps/payments/*"              { capabilities = ["create", "read", "update", "delete"] }
path "sys/sharing/secret/payments/*"    { capabilities = ["update", "delete", "list"] }
path "sys/access/who/secret/payments/*" { capabilities = ["read"] }
`
	developerPolicy = `environment = "dev"

path "secret/data/payments/+/dev/*"     { capabilities = ["create", "read", "update", "patch", "delete"] }
path "secret/metadata/payments/*"       { capabilities = ["read", "list"] }
path "secret/subkeys/payments/+/dev/*"  { capabilities = ["read"] }
path "secret/delete/payments/+/dev/*"   { capabilities = ["update"] }
path "secret/undelete/payments/+/dev/*" { capabilities = ["update"] }
`
)

// addTeam follows docs/access/userpass.md.
func (c *Company) addTeam() {
	c.Lead = c.AddPerson("lead", "violet sofa in the rain", "payments", leadPolicy)
	c.Developer = c.AddPerson("developer", "green kettle on the roof", "payments-dev", developerPolicy)
}

// AddPerson returns a logged-in userpass user who has a new policy.
func (c *Company) AddPerson(name, password, policy, rules string) *User {
	c.Alice.Input(rules).Run("policy", "write", policy, "-")
	u := c.NewUser(name)
	u.Password = password
	if c.byHand {
		c.Cluster.Run(u.Password, "write", "auth/userpass/users/"+name, "token_policies="+policy, "password=-")
		u.LogIn()
		return u
	}
	invitation := c.Cluster.Run("", "auth", "invite", name)
	c.Cluster.Run("", "write", "auth/userpass/users/"+name, "token_policies="+policy)
	u.accept(invitation)
	return u
}

// LogIn logs in with the user's password.
func (u *User) LogIn() {
	args := []string{"login", "--addr", u.company.addresses, "--ca", u.company.ca, "--method", "userpass", "username=" + u.Name, "password=-"}
	if code := u.Passcode(); code != "" {
		args = append(args, "passcode="+code)
	}
	u.Input(u.Password).Run(args...)
}

// addApps follows docs/reference/apps.md and docs/access/jwt.md.
func (c *Company) addApps() {
	c.Alice.Run("auth", "enable", "jwt", "--path", "github")
	c.Alice.Run("write", "auth/github/config", "oidc_discovery_url="+c.GitHub.URL, "allow_loopback=true")

	c.Server = c.NewUser("server")
	token := filepath.Join(c.Server.Home, "billing.token")
	c.Lead.Run("app", "create", "payments/billing", "--env", "prod", "--identity", "cert", "--out", token)
	c.Lead.Run("app", "create", "payments/billing", "--env", "dev", "--identity", "cert", "--out", "billing-dev.token")
	c.Server.Run("enroll", "--token-file", token)

	c.Lead.Run("app", "create", "payments/deploy", "--env", "prod", "--identity", "github", "--subject", "acme/billing")
	c.CI = c.NewUser("ci")
	jwt := c.CI.WriteFile("id-token", c.GitHub.Sign(map[string]any{
		"aud": "conclave", "sub": "repo:acme/billing:environment:prod", "repository": "acme/billing", "ref": "refs/heads/main", "environment": "prod",
	}))
	c.CI = c.CI.With("CONCLAVE_ADDR="+c.addresses, "CONCLAVE_CACERT="+c.ca, "CONCLAVE_AUTH=auth/github",
		"CONCLAVE_ROLE=app.payments.deploy.prod", "CONCLAVE_JWT_FILE="+jwt)
}
