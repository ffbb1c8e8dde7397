// Package ldaptest starts OpenLDAP, or Samba as Active Directory, for one test.
package ldaptest

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

// Both directories have these entries.
const (
	Base   = "dc=example,dc=test"
	People = "ou=people," + Base
	Groups = "ou=groups," + Base
)

// Directory is a running server. Passwords need 7 characters, and three classes in Samba.
type Directory struct {
	// URL is ldaps://, and PlainURL is ldap:// with StartTLS available.
	URL, PlainURL, CA string
	// BindDN manages the entries below People and Groups. It is not an administrator.
	BindDN, BindPassword string
	AD                   bool
	// Process is nil for Samba.
	Process *dbtest.Server

	t                      testing.TB
	adminDN, adminPassword string
}

// Password returns a new password that both directories accept.
func Password() string { return "aA1-" + rand.Text() }

// OpenLDAP starts slapd, or skips the test. The server accepts a bind with an empty password.
// BindDN has manage access to entries whose sn is "managed" or, except for pwdReset, "restricted".
func OpenLDAP(t testing.TB) *Directory {
	t.Helper()
	d := newOpenLDAP(t)
	d.start("", baseEntries)
	d.populate()
	return d
}

// Policy is the default password policy of OpenLDAP.
const Policy = "cn=policy," + Base

const baseEntries = "dn: " + Base + `
objectClass: domain

dn: ` + Policy + `
objectClass: device
objectClass: pwdPolicy
pwdAttribute: userPassword
pwdCheckQuality: 1
pwdMinLength: 7
pwdLockout: TRUE
`

func newOpenLDAP(t testing.TB) *Directory {
	return &Directory{t: t, BindDN: "cn=conclave," + Base, BindPassword: Password(), adminDN: "cn=admin," + Base, adminPassword: Password()}
}

func (d *Directory) start(settings, entries string) {
	d.t.Helper()
	server, plainPort := dbtest.Slapd(d.t, fmt.Sprintf(`suffix %[1]s
rootdn %[2]s
rootpw %[3]s
access to filter=(sn=restricted) attrs=pwdReset by * read
access to filter=(|(sn=managed)(sn=restricted)) by dn.exact=%[4]s manage by * read
access to attrs=userPassword by dn.exact=%[4]s =wx by self =wx by * auth
access to * by dn.exact=%[4]s write by * read
%[5]s
overlay ppolicy
ppolicy_default %[6]s
`, Base, d.adminDN, d.adminPassword, d.BindDN, settings, Policy), entries)
	d.Process, d.CA, d.URL, d.PlainURL = server, server.CA, "ldaps://"+server.Address(), fmt.Sprintf("ldap://%s:%d", server.Host, plainPort)
}

func (d *Directory) populate() {
	d.Add(People, Attributes{"objectClass": {"organizationalUnit"}})
	d.Add(Groups, Attributes{"objectClass": {"organizationalUnit"}})
	d.AddUserAt(d.BindDN, "conclave", d.BindPassword)
}

// Dial opens an anonymous connection.
func (d *Directory) Dial() (*goldap.Conn, error) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(d.CA))
	return goldap.DialURL(d.URL, goldap.DialWithTLSConfig(&tls.Config{RootCAs: roots}))
}

func (d *Directory) as(dn, password string, use func(*goldap.Conn) error) error {
	conn, err := d.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.Bind(dn, password); err != nil || use == nil {
		return err
	}
	return use(conn)
}

// Admin runs operations as the administrator. They must succeed.
func (d *Directory) Admin(use func(*goldap.Conn) error) {
	d.t.Helper()
	if err := d.as(d.adminDN, d.adminPassword, use); err != nil {
		d.t.Fatal(err)
	}
}

// Accepts reports whether a bind succeeds.
func (d *Directory) Accepts(dn, password string) bool {
	d.t.Helper()
	err := d.as(dn, password, nil)
	if err != nil && !goldap.IsErrorWithCode(err, goldap.LDAPResultInvalidCredentials) {
		d.t.Fatal(err)
	}
	return err == nil
}

// Attributes are the values of an entry.
type Attributes = map[string][]string

// Add creates an entry.
func (d *Directory) Add(dn string, attributes Attributes) {
	d.t.Helper()
	request := goldap.NewAddRequest(dn, nil)
	for name, values := range attributes {
		request.Attribute(name, values)
	}
	d.Admin(func(conn *goldap.Conn) error { return conn.Add(request) })
}

// Set replaces the values of an attribute.
func (d *Directory) Set(dn, attribute string, values ...string) {
	d.t.Helper()
	request := goldap.NewModifyRequest(dn, nil)
	request.Replace(attribute, values)
	d.Admin(func(conn *goldap.Conn) error { return conn.Modify(request) })
}

// Delete removes an entry.
func (d *Directory) Delete(dn string) {
	d.t.Helper()
	d.Admin(func(conn *goldap.Conn) error { return conn.Del(goldap.NewDelRequest(dn, nil)) })
}

// Values returns the values of an attribute in an entry and all entries below it.
func (d *Directory) Values(dn, attribute string) (values []string) {
	d.t.Helper()
	d.Admin(func(conn *goldap.Conn) error {
		r, err := conn.Search(goldap.NewSearchRequest(dn, goldap.ScopeWholeSubtree, 0, 0, 0, false, "(objectClass=*)", []string{attribute}, nil))
		if goldap.IsErrorWithCode(err, goldap.LDAPResultNoSuchObject) {
			return nil
		}
		for i := 0; err == nil && i < len(r.Entries); i++ {
			values = append(values, r.Entries[i].GetEqualFoldAttributeValues(attribute)...)
		}
		return err
	})
	return values
}

// Exists reports whether there is an entry.
func (d *Directory) Exists(dn string) bool { return len(d.Values(dn, "objectClass")) > 0 }

// UserDN returns the DN of a user from AddUser or DynamicRole.
func (d *Directory) UserDN(name string) string { return "cn=" + goldap.EscapeDN(name) + "," + People }

// AddUser creates a user below People, and returns the DN.
func (d *Directory) AddUser(name, password string) string {
	d.t.Helper()
	return d.AddUserAt(d.UserDN(name), name, password)
}

// AddUserAt is AddUser with any DN that starts with a CN.
func (d *Directory) AddUserAt(dn, name, password string) string {
	d.t.Helper()
	attributes := Attributes{"objectClass": {"inetOrgPerson"}, "sn": {name}, "uid": {name}, "userPassword": {password}}
	if d.AD {
		attributes = Attributes{
			"objectClass": {"user"}, "sAMAccountName": {name}, "userPrincipalName": {name + "@example.test"}, "userAccountControl": {"512"},
			"unicodePwd": {strings.Join(strings.Split(`"`+password+`"`, ""), "\x00") + "\x00"}, // ASCII as UTF-16LE
		}
	}
	d.Add(dn, attributes)
	return dn
}

// AddGroup creates a group with at least one member, and returns the DN.
func (d *Directory) AddGroup(name string, members ...string) string {
	d.t.Helper()
	dn := "cn=" + goldap.EscapeDN(name) + "," + Groups
	d.Add(dn, Attributes{"objectClass": {d.either("groupOfNames", "group")}, "member": members})
	return dn
}

// Disable makes the directory reject a user's binds.
func (d *Directory) Disable(dn string) {
	d.t.Helper()
	d.Set(dn, d.either("pwdAccountLockedTime", "userAccountControl"), d.either("000001010000Z", "514"))
}

func (d *Directory) either(openLDAP, ad string) string {
	if d.AD {
		return ad
	}
	return openLDAP
}

func (d *Directory) config(field, value string) map[string]any {
	return map[string]any{
		"url": d.URL, "certificate": d.CA, "binddn": d.BindDN, "bindpass": d.BindPassword,
		"userdn": People, "userattr": d.either("uid", "sAMAccountName"), field: value,
	}
}

// AuthConfig returns the input of auth/ldap/config.
func (d *Directory) AuthConfig() map[string]any { return d.config("groupdn", Groups) }

// EngineConfig returns the input of ldap/config.
func (d *Directory) EngineConfig() map[string]any {
	return d.config("schema", d.either("openldap", "ad"))
}

// DynamicRole returns the input of ldap/role/NAME.
func (d *Directory) DynamicRole() map[string]any {
	const dn = "dn: cn={{.Username}}," + People + "\n"
	return map[string]any{
		"creation_ldif": dn + d.either(
			"objectClass: person\nsn: {{.DisplayName}}\nuserPassword: {{.Password}}\n",
			"objectClass: user\nuserAccountControl: 512\nunicodePwd:: {{printf \"%q\" .Password | utf16le | base64}}\n"),
		"deletion_ldif": dn + "changetype: delete\n",
		"default_ttl":   "1h",
	}
}
