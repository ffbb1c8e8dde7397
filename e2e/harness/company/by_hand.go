//go:build linux

package company

import "path/filepath"

func (c *Company) setUpByHand() {
	c.Cluster.Init("--profile", "production")
	c.Cluster.Unseal()
	c.Cluster.Join()
	c.saveCA()
	c.Alice, c.Bob = c.addOperator("alice"), c.addOperator("bob")
	c.Alice.Run("operator", "snapshot", "schedule", "set", "--every", "6h", "--keep", "28", "--dir", c.Backups)
	c.Alice.Input(c.Cluster.RootToken).Run("token", "revoke", "-")
	c.Alice.Run("auth", "enable", "userpass")
}

// addOperator issues a certificate. Neither operator creates the other's credential, so
// each can approve the other's requests.
func (c *Company) addOperator(name string) *User {
	u := c.NewUser(name)
	c.Cluster.Run("", "write", "identity/entity", "name="+name)
	c.certify(u, func(args ...string) string { return c.Cluster.Run("", append(args, "--entity", name)...) })
	return u
}

// Renew has an operator issue their next certificate, and log in with it.
func (u *User) Renew() { u.company.certify(u, u.Run) }

func (c *Company) certify(u *User, run func(...string) string) {
	out := filepath.Join(c.t.TempDir(), "certificate")
	run("operator", "cert", "issue", u.Name, "--operator", "--out", out)
	u.Run("login", "--addr", c.addresses, "--ca", c.ca, "--cert", out+"/client.crt", "--key", out+"/client.key")
}
