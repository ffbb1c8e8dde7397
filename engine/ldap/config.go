package ldap

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const openLDAP, activeDirectory = "openldap", "ad"

var errNoConfig = fault.New(fault.Precondition, "the LDAP secrets engine is not configured; write url, binddn and bindpass to its config")

// target is the directory of a mount, with the account that manages it.
type target struct {
	*peerv1.LDAPAccountRecord
	loopback bool
}

func loadAccount(tx engine.Tx, path string) (*peerv1.LDAPAccountRecord, bool, error) {
	r, exists, err := engine.Load(tx, path, new(peerv1.LDAPAccountRecord))
	if r.Role != nil {
		engine.CorrectTimes(tx, path, &r.Rotated, &r.Next)
	}
	return r, exists, err
}

func targetAt(call *engine.Call, path string) (*target, error) {
	r, _, err := loadAccount(call.Tx, path)
	if err == nil && r.Config == nil {
		err = errNoConfig
	}
	return &target{r, !call.Options.Tenant}, err
}

func targetOf(call *engine.Call) (*target, error) { return targetAt(call, configPath) }

// lastTarget is targetOf for effects, which outlive the configuration.
func lastTarget(call *engine.Call) (*target, error) {
	if t, err := targetOf(call); err != errNoConfig {
		return t, err
	}
	return targetAt(call, deletedConfigPath)
}

func (t *target) isAD() bool { return t.Config.Schema == activeDirectory }

func (t *target) destination() string { return directory.Destination(t.Config) }

func (t *target) bind(conn *directory.Conn) error {
	return conn.BindAs(t.Config, t.client().Passwords...)
}

func (t *target) client() directory.Client {
	return directory.Client{Settings: t.Config, Loopback: t.loopback, Passwords: append([]string{t.Password}, t.Pending...)}
}

// askDN runs a search for a route.
func (t *target) askDN(ctx context.Context, call *engine.Call, find func(*directory.Conn) (string, error)) (string, error) {
	return engine.Ask(ctx, call, "DN for "+t.Config.Binddn+t.destination(), func(ctx context.Context) (dn string, err error) {
		err = t.client().Use(ctx, func(conn *directory.Conn) (err error) {
			dn, err = find(conn)
			return err
		})
		return dn, err
	})
}

// ownDN returns the DN of binddn, or "" if it has no entry, like OpenLDAP's rootdn.
func (t *target) ownDN(conn *directory.Conn) (string, error) {
	name := directory.BindName(t.Config)
	if strings.Contains(name, "=") {
		return spelling(conn, name)
	}
	domain, err := conn.Domain()
	if err != nil {
		return "", err
	}
	if dn, err := findOne(conn, domain, "userPrincipalName", name); dn != "" || err != nil {
		return dn, err
	}
	account, _, _ := strings.Cut(name[strings.IndexByte(name, '\\')+1:], "@")
	return findOne(conn, domain, "sAMAccountName", account)
}

// spelling returns a DN as the directory spells it, or "" if there is no such entry.
func spelling(conn *directory.Conn, dn string) (string, error) {
	e, err := conn.Read(dn)
	if e == nil {
		return "", err
	}
	return e.DN, nil
}

// findOne returns "" unless exactly one entry matches.
func findOne(conn *directory.Conn, base, attribute, value string) (string, error) {
	entries, err := conn.FindTwo(base, directory.Equals(attribute, value))
	if len(entries) != 1 {
		return "", err
	}
	return entries[0].DN, nil
}

func writeConfig(ctx context.Context, call *engine.Call, in *conclavev1.LDAPConfig) (*conclavev1.Nothing, error) {
	r, exists, err := loadAccount(call.Tx, configPath)
	if err != nil {
		return nil, err
	}
	before := cmp.Or(r.Config, new(conclavev1.LDAPConfig))
	c := proto.CloneOf(before)
	engine.Update(c, in)
	c.Bindpass = cmp.Or(in.Bindpass, r.Password) // an empty value must not erase a password that nobody else knows
	setDefaults(c)
	c.AllowInsecure = nil
	if c.Starttls, err = directory.StartTLS(before, c, in.AllowInsecure, in.Given); err != nil {
		return nil, err
	}
	if err := cmp.Or(checkConfig(call, c), directory.CheckChange(before, c, in), checkLabels(call, before, c, exists)); err != nil {
		return nil, err
	}
	if err := checkReplacement(ctx, call, c); err != nil {
		return nil, err
	}
	if r.Destination != directory.Destination(c) || directory.BindName(before) != directory.BindName(c) {
		r.Dn, r.Pending, r.Previous, r.Destination = "", nil, "", directory.Destination(c)
	}
	if c.Bindpass != r.Password {
		r.Password, r.Previous, r.Rotated, r.Rejected, r.Warning = c.Bindpass, "", 0, false, ""
		r.Generation++
	}
	if in.Bindpass != "" { // the directory may accept the same password now
		rejections.Forget(bindAccount(c))
	}
	c.Bindpass, c.LastBindPasswordRotation, r.Config = "", "", c
	call.Tx.Delete(deletedConfigPath)
	return new(conclavev1.Nothing), engine.Store(call.Tx, configPath, r)
}

func setDefaults(c *conclavev1.LDAPConfig) {
	c.TlsMinVersion, c.TlsMaxVersion = cmp.Or(c.TlsMinVersion, directory.DefaultMinTLS), cmp.Or(c.TlsMaxVersion, directory.DefaultMaxTLS)
	c.ConnectionTimeout = cmp.Or(c.ConnectionTimeout, directory.DefaultConnectionTimeout)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, directory.DefaultRequestTimeout)
	c.Schema, c.CredentialType = cmp.Or(c.Schema, openLDAP), cmp.Or(c.CredentialType, "password")
	if c.Schema == activeDirectory {
		c.Userattr = cmp.Or(c.Userattr, "userPrincipalName")
	}
	c.Userattr = cmp.Or(c.Userattr, "cn")
}

func checkConfig(call *engine.Call, c *conclavev1.LDAPConfig) error {
	switch err := directory.Check(c, call.Warn); {
	case err != nil:
		return err
	case c.Binddn == "":
		return fault.New(fault.Invalid, "binddn is required")
	case c.Schema != openLDAP && c.Schema != activeDirectory, c.CredentialType != "password":
		return fault.New(fault.Invalid, "schema must be openldap or ad, and credential_type must be password; RACF is not supported")
	case c.Schema == activeDirectory && !directory.Encrypted(c):
		return fault.New(fault.Invalid, "schema=ad requires ldaps:// or starttls=true, because Active Directory accepts passwords only over TLS")
	case c.Bindpass == "":
		call.Warn("The engine cannot be used until you write bindpass")
	}
	_, err := engine.PasswordsBy(call, c.PasswordPolicy)
	return cmp.Or(err, directory.CheckDN("userdn", c.Userdn), directory.CheckAttribute("userattr", c.Userattr))
}

func existingTarget(call *engine.Call) (*target, error) {
	t, err := targetOf(call)
	if err == errNoConfig {
		err = fault.New(fault.NotFound, "%s", err)
	}
	return t, err
}

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.LDAPConfig, error) {
	t, err := existingTarget(call)
	if err != nil {
		return nil, err
	}
	if !call.VaultAPI && t.Password+t.Config.ClientTlsKey == "" { // imports ask for this
		call.Warn("The configuration has no bindpass")
	}
	t.Config.ClientTlsKey, t.Config.LastBindPasswordRotation = "", timeText(t.Rotated)
	t.Config.AllowInsecure = directory.AllowInsecure(t.Config)
	return t.Config, nil
}

func suggest(tx engine.Tx) ([]engine.Suggestion, error) {
	r, _, err := loadAccount(tx, configPath)
	if err != nil || !directory.Insecure(r.Config) {
		return nil, err
	}
	return []engine.Suggestion{{Path: configPath, Detail: directory.InsecureDetail}}, nil
}

func configForm(fields map[string]any) {
	delete(fields, "bindpass")
	delete(fields, "client_tls_key")
}

func deleteConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	t, err := existingTarget(call)
	if err != nil {
		return nil, err
	}
	if names := staticRoles.Names(call.Tx); len(names) > 0 {
		return nil, fault.New(fault.Precondition, "the static role %s needs the configuration; delete the static roles first", names[0])
	}
	call.Tx.Delete(configPath)
	return new(conclavev1.Nothing), engine.Store(call.Tx, deletedConfigPath, t.LDAPAccountRecord)
}

func rotateRoot(ctx context.Context, call *engine.Call, in *conclavev1.LDAPRotateRootRequest) (*conclavev1.Nothing, error) {
	t, err := targetOf(call)
	if err != nil {
		return nil, err
	}
	if t.Dn, err = t.askDN(ctx, call, t.ownDN); err != nil {
		return nil, err
	}
	if t.Dn == "" {
		return nil, fault.New(fault.Precondition, "binddn has no entry in the directory, so its password cannot be rotated; use a service account instead of the rootdn")
	}
	if err := checkUnowned(call.Tx, t.Dn); err != nil {
		return nil, err
	}
	if err := beginRotation(ctx, call, configPath, t.LDAPAccountRecord); err != nil {
		return nil, err
	}
	call.Intent.Backup = !in.WithoutBackup
	return new(conclavev1.Nothing), nil
}
