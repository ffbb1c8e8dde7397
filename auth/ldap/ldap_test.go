package ldap_test

import (
	"crypto/rand"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goldap "github.com/go-ldap/ldap/v3"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/authtest"
	"github.com/conclave-secrets/conclave/auth/ldap"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

type fields = map[string]any

const write, wrong = engine.Write, "invalid username or password"

// world is a cluster with the method, and a user of its own in a shared directory.
type world struct {
	*coretest.Stage
	*ldaptest.Directory
	name, dn, password string
}

func TestOpenLDAP(t *testing.T) {
	t.Parallel()
	run(t, ldaptest.OpenLDAP(t), cases, map[string]func(*world){"referrals": referrals, "several names": severalNames, "direct bind": directBind, "expired lock": expiredLock})
}

func TestActiveDirectory(t *testing.T) {
	ldaptest.WithSamba(t, func(d *ldaptest.Directory) {
		run(t, d, cases, map[string]func(*world){"nested groups": nestedGroups, "principal names": principalNames})
	})
}

var cases = map[string]func(*world){
	"groups": groups, "empty password": emptyPassword, "spellings": spellings, "lockout": lockout, "escaping": escaping,
	"namesakes": namesakes, "renewal": renewal, "connections": connections, "invalid config": invalidConfig,
}

func run(t *testing.T, d *ldaptest.Directory, all ...map[string]func(*world)) {
	for _, some := range all {
		for name, test := range some {
			t.Run(name, func(t *testing.T) {
				w := &world{Directory: d, name: "ann" + strings.ToLower(rand.Text()[:8]), password: ldaptest.Password()}
				w.Stage = coretest.New(t, coretest.Options{Methods: []engine.Engine{ldap.Engine()}}).Unseal()
				w.dn = d.AddUser(w.name, w.password)
				w.Succeeds(write, "sys/auth/ldap", fields{"type": "ldap"})
				w.configure(d.AuthConfig())
				test(w)
			})
		}
	}
}

func (w *world) configure(settings fields) {
	w.Helper()
	w.Succeeds(write, "auth/ldap/config", settings)
}

func (w *world) login(name string) fields {
	w.Helper()
	return w.Succeeds(write, "auth/ldap/login/"+name, fields{"password": w.password})
}

func (w *world) rejects(message, name, password string) {
	w.Helper()
	w.FailsWith(message, write, "auth/ldap/login/"+name, fields{"password": password})
}

func (w *world) hasPolicies(name, want string) {
	w.Helper()
	if got := fmt.Sprint(w.login(name)["policies"]); got != want {
		w.Errorf("%s has the policies %s, want %s", name, got, want)
	}
}

// mapped creates a directory group that grants the policy of the same name.
func (w *world) mapped(policy string, members ...string) string {
	w.Succeeds(write, "auth/ldap/groups/"+w.name+" "+policy, fields{"policies": policy})
	return w.AddGroup(strings.ToUpper(w.name+" "+policy), members...)
}

// external does the same through an identity group.
func (w *world) external(policy string, members ...string) string {
	group := w.Succeeds(write, "identity/group", fields{"name": policy, "type": "external", "policies": policy})
	accessor := w.Succeeds(engine.Read, "sys/auth/ldap", nil)["accessor"]
	w.Succeeds(write, "identity/group-alias", fields{"name": strings.ToUpper(w.name + policy), "canonical_id": group["id"], "mount_accessor": accessor})
	return w.AddGroup(w.name+policy, members...)
}

func groups(w *world) {
	w.mapped("dev", w.dn)
	w.mapped("local", w.BindDN)
	w.mapped("others", w.BindDN)
	w.external("ops", w.dn)
	w.Succeeds(write, "auth/ldap/users/"+w.name, fields{"policies": "own", "groups": w.name + " Local"})
	w.configure(fields{"token_policies": "all", "max_page_size": 1})
	w.hasPolicies(w.name, "[all default dev local ops own]")
	w.configure(fields{"groupdn": "ou=typo," + ldaptest.Base})
	w.rejects("No Such Object", w.name, w.password)
	w.configure(fields{"groupfilter": ""})
	w.hasPolicies(w.name, "[all default local own]")
}

func emptyPassword(w *world) {
	if !w.AD { // the trap is real
		w.Admin(func(conn *goldap.Conn) error { return conn.UnauthenticatedBind(w.dn) })
	}
	w.configure(fields{"deny_null_bind": false})
	w.rejects(wrong, w.name, "")
	w.rejects(wrong, "nobody", w.password)
}

// variants returns other names under which the directory finds the user.
func (w *world) variants() []string {
	w.Set(w.dn, "mail", w.name+"@mail.test")
	w.Set(w.dn, "displayName", w.name+" smith")
	w.configure(fields{"userfilter": "(|({{.UserAttr}}={{.Username}})(mail={{.Username}})(displayName={{.Username}}))"})
	names := []string{strings.ToUpper(w.name), w.name + "@mail.test", w.name + "   Smith"}
	if !w.AD {
		names = append(names, "ａ"+w.name[1:])
	}
	return names
}

func spellings(w *world) {
	w.Succeeds(write, "auth/ldap/users/"+w.name, fields{"policies": "own"})
	entity := w.login(w.name)["entity_id"]
	for _, name := range w.variants() {
		if w.hasPolicies(name, "[default own]"); w.login(name)["entity_id"] != entity {
			w.Errorf("%q has an entity of its own", name)
		}
	}
	w.rejects("leading or trailing space", " "+w.name+" ", w.password)
}

func lockout(w *world) {
	names := w.variants()
	for i := range 5 {
		w.rejects(wrong, names[i%len(names)], "guess")
		w.rejects(wrong, "nobody", "guess")
	}
	for _, name := range append(names, w.name, "NOBODY") {
		w.rejects("too many failed logins", name, w.password)
	}
}

func escaping(w *world) {
	for _, name := range []string{w.name[:9] + "*", w.name + ")(cn=*", "*"} {
		w.rejects(wrong, name, w.password)
	}
	dn := w.AddUserAt(w.UserDN("Müller, Bob (*) "+w.name), "b"+w.name, w.password)
	w.mapped("dev", dn)
	w.hasPolicies("b"+w.name, "[default dev]")
}

func namesakes(w *world) {
	unit := "ou=" + w.name + "," + ldaptest.People
	w.Add(unit, ldaptest.Attributes{"objectClass": {"organizationalUnit"}})
	w.AddUserAt("cn="+w.name+","+unit, "b"+w.name, w.password)
	w.configure(fields{"userattr": "cn"})
	w.rejects(wrong, w.name, w.password)
	w.configure(fields{"userfilter": "(|(uid={{.Username}})(sAMAccountName={{.Username}}))"})
	w.rejects("not unique", "b"+w.name, w.password)
}

func renewal(w *world) {
	dev, ops := w.mapped("dev", w.dn), w.external("ops", w.dn)
	after := func(message string, change func()) {
		w.Helper()
		own := fields{"token": w.login(w.name)["client_token"]}
		w.Succeeds(write, "auth/token/renew", own)
		change()
		w.FailsWith(message, write, "auth/token/renew", own)
	}
	unmapped := fields{"token": w.login(w.name)["client_token"]}
	w.Succeeds(write, "auth/ldap/users/"+w.name, fields{"policies": "extra"})
	mapped := fields{"token": w.login(w.name)["client_token"]}
	w.Succeeds(engine.Delete, "auth/ldap/users/"+w.name, nil)
	if got, want := w.Succeeds(write, "auth/token/lookup", mapped)["policies"], w.Succeeds(write, "auth/token/lookup", unmapped)["policies"]; fmt.Sprint(got) != fmt.Sprint(want) {
		w.Errorf("after the loss of a policy, the token has %v instead of %v", got, want)
	}
	after("policies have changed", func() { w.Delete(dev) })
	after("groups have changed", func() { w.Delete(ops) })
	after("token", func() { w.Succeeds(engine.Delete, "auth/ldap/accounts/"+w.name, nil) })
	after("deleted, disabled", func() { w.Delete(w.dn) })
	w.AddUser(w.name, w.password)
	if !w.AD {
		for attribute, value := range map[string]string{"pwdEndTime": "202001010000.5+01", "pwdStartTime": "29990101000000Z"} {
			after("deleted, disabled", func() { w.Set(w.dn, attribute, value) })
			w.rejects(wrong, w.name, w.password)
			w.Set(w.dn, attribute)
		}
	}
	after("deleted, disabled", func() { w.Disable(w.dn) })
	w.rejects(wrong, w.name, w.password)
}

// listener counts its connections, and closes each one.
func listener(t testing.TB) (address string, connections *atomic.Int32) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	connections = new(atomic.Int32)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			connections.Add(1)
			_ = conn.Close()
		}
	}()
	return l.Addr().String(), connections
}

func connections(w *world) {
	broken, _ := listener(w)
	w.configure(fields{"url": "ldaps://" + broken + ", " + w.PlainURL, "starttls": true, "bindpass": w.BindPassword})
	w.configure(fields{"userdn": ldaptest.Base}) // Active Directory adds referrals to this search
	w.login(w.name)
	w.configure(fields{"bindpass": "outdated"})
	for range 6 { // which must not lock the user out
		w.rejects("binddn or bindpass", w.name, w.password)
	}
	w.configure(fields{"certificate": testca.New(w, "another").PEM(), "bindpass": w.BindPassword})
	w.rejects("TLS certificate", w.name, w.password)
	w.configure(fields{"url": "ldap://" + broken, "bindpass": w.BindPassword})
	w.rejects("set starttls=false and allow_insecure=true", w.name, w.password)
	w.configure(w.AuthConfig())
	w.login(w.name)

	w.Succeeds(write, "sys/namespaces/team", nil)
	w.Namespace = "team"
	w.Succeeds(write, "sys/auth/ldap", fields{"type": "ldap"})
	w.configure(w.AuthConfig())
	w.rejects("blocked", w.name, w.password)
}

func invalidConfig(w *world) {
	for message, settings := range map[string]fields{
		"requires bindpass":       {"insecure_tls": true},
		"url must list":           {"url": strings.TrimPrefix(w.URL, "ldaps://")},
		"must depend on the user": {"groupfilter": "(objectClass=group)"},
		"not a valid LDAP filter": {"userfilter": "uid={{.Username}}"},
		"not a valid template":    {"userfilter": "(uid={{.User}})"},
		"name of an LDAP attr":    {"userattr": "uid=*)(cn"},
		"distinguished name":      {"userdn": "people"},
		"root policy":             {"token_policies": "root"},
		"case_sensitive_names":    {"case_sensitive_names": true},
	} {
		w.FailsWith(message, write, "auth/ldap/config", settings)
	}
	w.FailsWith("root policy", write, "auth/ldap/groups/a", fields{"policies": "Root"})
	w.FailsWith("lowercase", write, "auth/ldap/groups/Admins", fields{"policies": "a"})
	w.login(w.name)
}

func referrals(w *world) {
	address, contacted := listener(w)
	unit := "ou=elsewhere," + ldaptest.People
	w.Add(unit, ldaptest.Attributes{"objectClass": {"referral", "extensibleObject"}, "ref": {"ldap://" + address + "/" + unit}})
	w.login(w.name)
	w.configure(fields{"userdn": unit})
	if w.rejects("referrals are not followed", w.name, w.password); contacted.Load() > 0 {
		w.Error("the referral was followed")
	}
}

func severalNames(w *world) {
	w.Set(w.dn, "uid", "z"+w.name, w.name)
	w.configure(fields{"binddn": "", "bindpass": "", "discoverdn": true, "anonymous_group_search": true})
	if w.login(w.name)["entity_id"] != w.login("z" + w.name)["entity_id"] {
		w.Error("each value of uid has an entity of its own")
	}
}

func directBind(w *world) {
	name := "Smith, Bob+" + w.name
	w.mapped("dev", w.AddUser(name, w.password))
	w.configure(fields{"binddn": "", "bindpass": "", "userattr": "cn"})
	w.hasPolicies(name, "[default dev]")
	w.FailsWith("needs binddn", write, "auth/token/renew", fields{"token": w.login(name)["client_token"]})
	for range 5 {
		w.rejects(wrong, "Ａ"+w.name[1:], "")
	}
	w.rejects("too many failed logins", w.name, w.password)
}

func nestedGroups(w *world) {
	w.mapped("outer", w.mapped("inner", w.dn))
	w.configure(fields{"groupfilter": "(member:1.2.840.113556.1.4.1941:={{.UserDN}})"})
	w.hasPolicies(w.name, "[default inner outer]")
	w.configure(fields{"groupdn": ldaptest.People, "groupfilter": "(sAMAccountName={{.Username}})", "groupattr": "memberOf"})
	w.hasPolicies(w.name, "[default inner]")
	w.configure(fields{"use_token_groups": true})
	w.hasPolicies(w.name, "[default inner outer]")
}

func principalNames(w *world) {
	principal := "p." + w.name
	w.Set(w.dn, "userPrincipalName", principal+"@example.test")
	w.configure(fields{"upndomain": "EXAMPLE.test", "binddn": "conclave", "bindpass": w.BindPassword})
	entity := w.login(principal)["entity_id"]
	w.rejects(wrong, w.name, w.password)
	w.configure(fields{"enable_samaccountname_login": true})
	byAccount := w.login(w.name)["entity_id"]
	w.configure(fields{"binddn": "", "bindpass": ""})
	if byAccount != entity || w.login(principal)["entity_id"] != entity {
		w.Error("one user has several entities")
	}
	w.rejects(wrong, w.name, w.password) // its failures would be counted apart
}

func TestConformance(t *testing.T) {
	t.Parallel()
	d, password := ldaptest.OpenLDAP(t), enginetest.Canary
	d.AddGroup("dev", d.AddUser("ann", password))
	as := func(name, password string) authtest.Login {
		return authtest.Login{Path: "login/" + name, Input: &conclavev1.LDAPLoginRequest{Password: password}}
	}
	authtest.Run(t, authtest.Method{
		Engine: ldap.Engine(),
		Setup: []enginetest.Example{
			{Verb: write, Path: "config", Input: &conclavev1.LDAPAuthConfig{
				Url: d.PlainURL, Binddn: d.UserDN("ann"), Bindpass: password, Userdn: ldaptest.People, Groupdn: ldaptest.Groups,
			}},
			{Verb: write, Path: "groups/dev", Input: &conclavev1.LDAPGroup{Policies: []string{"dev"}}},
		},
		Good:    []authtest.Login{as("ann", password), as("ANN", password), as(" ann ", password), as("ａnn", password)},
		Wrong:   []authtest.Login{as("ann", password+"x")},
		Unknown: []authtest.Login{as("bob", password)},
	})
}

// OpenLDAP keeps pwdAccountLockedTime until the next bind, and a renewal does not bind.
func expiredLock(w *world) {
	own := fields{"token": w.login(w.name)["client_token"]}
	locked := func(ago time.Duration) {
		w.Set(w.dn, "pwdAccountLockedTime", time.Now().Add(-ago).UTC().Format("20060102150405Z"))
	}
	locked(2 * time.Hour)
	w.FailsWith("is locked", write, "auth/token/renew", own)
	w.Set(ldaptest.Policy, "pwdLockoutDuration", "3600")
	defer w.Set(ldaptest.Policy, "pwdLockoutDuration")
	w.Succeeds(write, "auth/token/renew", own)
	locked(30 * time.Minute)
	w.FailsWith("is locked", write, "auth/token/renew", own)

	short := "cn=short," + ldaptest.Base
	w.Add(short, ldaptest.Attributes{"objectClass": {"device", "pwdPolicy"}, "pwdAttribute": {"userPassword"}, "pwdLockout": {"TRUE"}, "pwdLockoutDuration": {"60"}})
	w.FailsWith("is locked", write, "auth/token/renew", own)
	w.Set(w.dn, "pwdPolicySubentry", short)
	w.Succeeds(write, "auth/token/renew", own)
}
