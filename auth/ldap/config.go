package ldap

import (
	"cmp"
	"context"
	"strings"
	"time"

	goldap "github.com/go-ldap/ldap/v3"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/nametemplate"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	defaultUserFilter  = "({{.UserAttr}}={{.Username}})"
	defaultGroupFilter = "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))"
	maxFilter          = 16 << 10
)

var dereferencing = map[string]int{
	"never": goldap.NeverDerefAliases, "searching": goldap.DerefInSearching, "finding": goldap.DerefFindingBaseObj, "always": goldap.DerefAlways,
}

type config struct{ *conclavev1.LDAPAuthConfig }

func loadConfig(tx engine.Tx) (config, error) {
	stored, ok, err := engine.Load(tx, configPath, new(conclavev1.LDAPAuthConfig))
	if err == nil && !ok {
		err = fault.New(fault.Precondition, "the LDAP auth method is not configured; write url and userdn to its config")
	}
	return config{stored}, err
}

func writeConfig(_ context.Context, call *engine.Call, in *conclavev1.LDAPAuthConfig) (*conclavev1.Nothing, error) {
	before, exists, err := engine.Load(call.Tx, configPath, new(conclavev1.LDAPAuthConfig))
	if err != nil {
		return nil, err
	}
	c := config{proto.CloneOf(before)}
	if !exists {
		c.Groupfilter = defaultGroupFilter // an empty one disables the search
	}
	engine.Update(c.LDAPAuthConfig, in)
	c.setDefaults()
	c.AllowInsecure = nil
	if c.Starttls, err = directory.StartTLS(before, c, in.AllowInsecure, in.Given); err != nil {
		return nil, err
	}
	if err := cmp.Or(directory.Check(c, call.Warn), directory.CheckChange(before, c, in), c.check(), auth.CheckTerms(c)); err != nil {
		return nil, err
	}
	if !c.canSearch() {
		call.Warn("Without binddn or discoverdn, Conclave cannot look users up again, so their tokens cannot be renewed")
	}
	if filter, _ := c.userFilter("x"); c.Upndomain == "" && !strings.Contains(strings.ToLower(filter), "("+c.Userattr+"=x)") {
		call.Warn("Users are named after their %s attribute, which userfilter does not search; set userattr to the attribute with the username", c.Userattr)
	}
	return new(conclavev1.Nothing), engine.Store(call.Tx, configPath, c.LDAPAuthConfig)
}

func (c config) setDefaults() {
	c.TlsMinVersion, c.TlsMaxVersion = cmp.Or(c.TlsMinVersion, directory.DefaultMinTLS), cmp.Or(c.TlsMaxVersion, directory.DefaultMaxTLS)
	c.ConnectionTimeout = cmp.Or(c.ConnectionTimeout, directory.DefaultConnectionTimeout)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, directory.DefaultRequestTimeout)
	c.Userattr, c.Userfilter = cmp.Or(strings.ToLower(c.Userattr), "cn"), cmp.Or(c.Userfilter, defaultUserFilter) // Terraform expects lowercase
	c.Groupattr = cmp.Or(c.Groupattr, "cn")
	c.DereferenceAliases, c.DenyNullBind = cmp.Or(c.DereferenceAliases, "never"), cmp.Or(c.DenyNullBind, new(true))
}

func (c config) check() error {
	switch _, known := dereferencing[c.DereferenceAliases]; {
	case c.Userdn == "":
		return fault.New(fault.Invalid, "userdn is required, such as ou=people,dc=example,dc=com")
	case !known:
		return fault.New(fault.Invalid, "dereference_aliases must be never, finding, searching or always")
	case c.CaseSensitiveNames:
		return fault.New(fault.Invalid, "case_sensitive_names must be false: the directory accepts a name in any case, so each spelling must get the same policies")
	}
	err := cmp.Or(
		directory.CheckDN("userdn", c.Userdn), directory.CheckDN("groupdn", c.Groupdn),
		directory.CheckAttribute("userattr", c.Userattr), directory.CheckAttribute("groupattr", c.Groupattr),
		checkFilter("userfilter", c.userFilter),
	)
	if err != nil || c.Groupfilter == "" {
		return err
	}
	return checkFilter("groupfilter", func(name string) (string, error) { return c.groupFilter(&person{name: name, dn: "cn=" + name}) })
}

// checkFilter also rejects a filter that is the same for everybody, and so would put every user in
// every group.
func checkFilter(field string, render func(name string) (string, error)) error {
	one, err := render("a")
	if err != nil {
		return err
	}
	if _, err := goldap.CompileFilter(one); err != nil {
		return fault.New(fault.Invalid, "%s is not a valid LDAP filter; an example is (&(objectClass=person)(uid={{.Username}}))", field)
	}
	if other, _ := render("b"); one == other {
		return fault.New(fault.Invalid, "%s must depend on the user, such as with {{.Username}}", field)
	}
	return nil
}

// canSearch reports whether an entry can be found without its user's password.
func (c config) canSearch() bool { return c.Binddn != "" || c.Discoverdn }

func (c config) userFilter(typed string) (string, error) {
	values := struct{ UserAttr, Username string }{c.Userattr, goldap.EscapeFilter(typed)}
	if c.Upndomain == "" {
		return renderFilter("userfilter", c.Userfilter, values)
	}
	values.UserAttr, values.Username = principalAttribute, goldap.EscapeFilter(typed+"@"+c.Upndomain)
	byPrincipal, err := renderFilter("userfilter", c.Userfilter, values)
	if err != nil || !c.EnableSamaccountnameLogin {
		return byPrincipal, err
	}
	values.UserAttr, values.Username = accountAttribute, goldap.EscapeFilter(typed)
	byAccount, err := renderFilter("userfilter", c.Userfilter, values)
	return "(|" + byPrincipal + byAccount + ")", err
}

func (c config) groupFilter(p *person) (string, error) {
	values := struct{ UserDN, Username string }{goldap.EscapeFilter(p.dn), goldap.EscapeFilter(p.name)}
	return renderFilter("groupfilter", c.Groupfilter, values)
}

func renderFilter(field, text string, values any) (string, error) {
	filter, err := nametemplate.Render(field, strings.TrimSpace(text), values, maxFilter, time.Time{})
	if err != nil {
		return "", fault.Wrap(err, fault.Invalid, "%s is not a valid template of at most %d KiB; "+
			"userfilter can use {{.UserAttr}} and {{.Username}}, and groupfilter {{.UserDN}} and {{.Username}}", field, maxFilter>>10)
	}
	return filter, nil
}

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.LDAPAuthConfig, error) {
	c, err := loadConfig(call.Tx)
	if fault.Is(err, fault.Precondition) {
		return nil, fault.New(fault.NotFound, "%s", err)
	}
	if !call.VaultAPI && c.Binddn != "" && c.Bindpass+c.ClientTlsKey == "" { // imports ask for this
		call.Warn("The configuration has no bindpass")
	}
	c.Bindpass, c.ClientTlsKey, c.AllowInsecure = "", "", directory.AllowInsecure(c)
	return c.LDAPAuthConfig, err
}

func suggest(tx engine.Tx) ([]engine.Suggestion, error) {
	c, _, err := engine.Load(tx, configPath, new(conclavev1.LDAPAuthConfig))
	if err != nil || !directory.Insecure(c) {
		return nil, err
	}
	return []engine.Suggestion{{Path: configPath, Detail: directory.InsecureDetail}}, nil
}

func configForm(fields map[string]any) {
	auth.Usual(fields)
	delete(fields, "bindpass")
	delete(fields, "client_tls_key")
}
