package vaultsnapshot

import (
	"maps"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/dsn"
)

func (c *Contents) readUsers(m *Mount) {
	users := m.data.sub("user/")
	for name, user := range takeAll[struct{ PasswordHash []byte }](users) {
		path := m.Path + "/users/" + name
		if c.hide(path, "password_hash", string(user.PasswordHash)); len(user.PasswordHash) == 0 {
			users.mark(Unsupported, name)
			c.omit(path, "its password is stored without a hash: set it again in Vault, and save a new snapshot")
		}
	}
}

// configSecrets are the write-only settings of LDAP, JWT and Kubernetes.
type configSecrets struct {
	Bindpass, ClientTLSCert, ClientTLSKey string
	ClientSecret                          string `json:"oidc_client_secret"`
	ReviewerJWT                           string `json:"token_reviewer_jwt"`
}

func (c *Contents) hideConfig(m *Mount, s configSecrets) {
	for field, value := range map[string]string{
		"bindpass": s.Bindpass, "client_tls_cert": s.ClientTLSCert, "client_tls_key": s.ClientTLSKey,
		"oidc_client_secret": s.ClientSecret, "token_reviewer_jwt": s.ReviewerJWT,
	} {
		c.hide(m.Path+"/config", field, value)
	}
}

func (c *Contents) readMethodConfig(m *Mount) {
	if m.data.has("config") {
		var config configSecrets
		m.data.take("config", &config)
		c.hideConfig(m, config)
	}
}

func (c *Contents) readLDAPEngine(m *Mount) {
	if m.data.has("config") {
		var config struct{ LDAP configSecrets }
		m.data.take("config", &config)
		c.hideConfig(m, config.LDAP)
	}
	c.readStaticRoles(m, "/static-role/")
}

// readAWSKeys reads the configuration of the secrets engine or of the auth method.
func (c *Contents) readAWSKeys(m *Mount) {
	for _, name := range []string{"config/root", "config/client"} {
		if !m.data.has(name) {
			continue
		}
		var key struct {
			ID     string `json:"access_key"`
			Secret string `json:"secret_key"`
		}
		if m.data.take(name, &key); key.ID != "" && key.Secret != "" {
			c.hide(m.Path+"/"+name, "access_key", key.ID)
			c.hide(m.Path+"/"+name, "secret_key", key.Secret)
		}
	}
}

func (c *Contents) readDatabase(m *Mount) {
	type connection struct {
		Details map[string]any `json:"connection_details"`
	}
	for name, stored := range takeAll[connection](m.data.sub("config/")) {
		for _, field := range []string{"password", "private_key", "tls_certificate_key"} {
			value, _ := stored.Details[field].(string)
			c.hide(m.Path+"/config/"+name, field, value)
		}
		address, _ := stored.Details["connection_url"].(string)
		maps.Copy(c.Hidden[m.Path+"/config/"+name], splitCredentials(address))
	}
	c.readStaticRoles(m, "/static-roles/")
}

// readStaticRoles reads the passwords of the roles that the API has in a directory.
func (c *Contents) readStaticRoles(m *Mount, roles string) {
	type staticRole struct {
		Account struct {
			Password string
			Rotated  time.Time `json:"last_vault_rotation"`
		} `json:"static_account"`
	}
	for name, role := range takeAll[staticRole](m.data.sub("static-role/")) {
		path := m.Path + roles + name
		if c.hide(path, "password", role.Account.Password); !role.Account.Rotated.IsZero() {
			c.hide(path, "last_vault_rotation", role.Account.Rotated.UTC().Format(time.RFC3339))
		}
	}
	c.readRotations(m, roles)
}

// splitCredentials moves the credentials of a URL or a MySQL DSN into their own fields, as Conclave
// requires. It returns nil if the address has no password.
func splitCredentials(address string) map[string]string {
	settings := dsn.Split(address).Settings
	if len(settings) < 2 || !settings[1].InLogin || strings.Contains(address, "{{") {
		return nil
	}
	user, password := settings[0], settings[1]
	return map[string]string{"connection_url": address[:user.Start] + "{{username}}:{{password}}" + address[password.End:], "username": user.Text, "password": password.Text}
}

// readRotations reports write-ahead entries. Only the database knows whether such a rotation has
// changed the password.
func (c *Contents) readRotations(m *Mount, roles string) {
	log := m.data.sub("wal/")
	for _, id := range log.names() {
		var entry struct {
			Data struct {
				Role string `json:"role_name"`
			}
		}
		log.read(id, &entry)
		path := m.Path + "/config"
		if role := entry.Data.Role; role != "" {
			if path = m.Path + roles + role; !m.data.has("static-role/" + role) {
				log.mark(Obsolete, id)
				continue
			}
		}
		log.mark(Unsupported, id)
		c.Omissions[Omission{path, "a rotation is unfinished, so the stored password can be wrong: let the rotation succeed in Vault, and save a new snapshot", m.Type == "database"}] = 1
	}
}
