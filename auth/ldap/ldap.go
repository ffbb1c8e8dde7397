// Package ldap is the auth method for people with an account in OpenLDAP or Active Directory.
//
// Directories accept many spellings of a name. A user's alias, policies and lockout therefore
// depend on the entry that was found, and never on what the user typed.
package ldap

import (
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	configPath     = "config"
	accountsPrefix = "accounts/"
	maxName        = 255
)

var (
	groups = engine.Collection[*conclavev1.LDAPGroup]{Pattern: "groups/{name}", Kind: "group"}
	users  = engine.Collection[*conclavev1.LDAPUser]{Pattern: "users/{name}", Kind: "user"}
	// accounts are written by logins. Tokens are revoked with them, and break-glass orders learn
	// from them what a user could access.
	accounts = engine.Collection[*conclavev1.LDAPAccount]{Pattern: accountsPrefix + "{name}", Kind: "directory account"}
)

// Engine returns the method.
func Engine() engine.Engine {
	logIn := engine.Handle(engine.Write, "login/{username}", "log in with a directory password", login).LoggingIn()
	logIn.Anonymous, logIn.People, logIn.FindAccount = true, true, lockoutName
	group, user, account := groups.Routes(), users.Routes(), accounts.Routes()
	group.Write = engine.Handle(engine.Write, groups.Pattern, "set the policies of a group", writeGroup)
	user.Write = engine.Handle(engine.Write, users.Pattern, "add policies and groups to a user", writeUser)
	account.List.Summary, account.Delete.Summary = "list the users who have logged in", "revoke the tokens of a user"
	routes := []engine.Route{
		logIn,
		engine.Handle(engine.Write, configPath, "configure the directory and the tokens", writeConfig).Affecting(impact.Send).WithAccess(impact.Either).
			Disclosing("Sends the search account's and the users' passwords to the configured directory."),
		engine.Handle(engine.Read, configPath, "read the configuration", readConfig).Shaped(engine.Changed(configForm, schema.Unchanged)),
		group.List, user.List, account.List,
	}
	for _, r := range []engine.Route{group.Write, group.Read, group.Delete, user.Write, user.Read.Shaped(userShape), user.Delete, account.Read, account.Delete} {
		routes = append(routes, r.InVault(engine.Vault{Fold: true}))
	}
	return engine.Engine{
		Type: "ldap", Summary: "authenticates users against OpenLDAP or Active Directory", Routes: engine.Administering(impact.Either, routes...),
		Suggest:  suggest,
		Importer: &engine.Importer{Put: importAccount, Probe: probe},
		Records:  engine.Declare(engine.RestoreWithCluster, configPath, "groups/*", "users/*", accountsPrefix+"*"),
		Auth: engine.Auth{
			DirectoryNames: true,
			Roles: &engine.Roles{
				Prefix: accountsPrefix, Metadata: "username", Mappings: []string{configPath, "groups/", "users/"},
				Alias: func(_ engine.Tx, account string) (string, error) { return account[len(accountsPrefix):], nil },
			},
			Terms: terms, Refresh: refresh,
		},
	}
}

// userShape joins the groups with commas, as Vault does.
var userShape = engine.Changed(func(fields map[string]any) {
	var names []string
	for _, name := range fields["groups"].([]any) {
		names = append(names, name.(string))
	}
	fields["groups"] = strings.Join(names, ",")
}, func(t schema.Type) schema.Type {
	return t.With(schema.String("groups", "The additional groups, separated by commas."))
})

// checkMapping does not fold the name itself, because policies were evaluated for the path as it
// is.
func checkMapping(name string, policies []string) error {
	if name != strings.ToLower(name) || len(name) > maxName {
		return fault.New(fault.Invalid, "write the name in lowercase, with at most %d bytes; it matches the directory's name in any case", maxName)
	}
	return auth.CheckTerms(&conclavev1.LDAPAuthConfig{TokenPolicies: policies})
}

func writeGroup(_ context.Context, call *engine.Call, in *conclavev1.LDAPGroup) (*conclavev1.Nothing, error) {
	if err := checkMapping(call.Path, in.Policies); err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), groups.Put(call.Tx, call.Path, &conclavev1.LDAPGroup{Policies: lowercaseSet(in.Policies)})
}

// writeUser replaces both lists, as Vault does: a client that omits one expects it to be empty.
func writeUser(_ context.Context, call *engine.Call, in *conclavev1.LDAPUser) (*conclavev1.Nothing, error) {
	if err := checkMapping(call.Path, in.Policies); err != nil {
		return nil, err
	}
	if len(in.Groups) > maxGroups {
		return nil, errManyGroups
	}
	return new(conclavev1.Nothing), users.Put(call.Tx, call.Path, &conclavev1.LDAPUser{Policies: lowercaseSet(in.Policies), Groups: lowercaseSet(in.Groups)})
}

func lowercaseSet(names []string) (set []string) {
	for _, name := range names {
		set = append(set, strings.ToLower(name))
	}
	slices.Sort(set)
	return slices.Compact(set)
}

// terms returns what an account gets with the groups that the directory last reported.
func terms(tx engine.Tx, role string) (*engine.Login, error) {
	name, isAccount := strings.CutPrefix(role, accountsPrefix)
	if !isAccount {
		return mappingTerms(tx, role)
	}
	c, _, err := engine.Load(tx, configPath, new(conclavev1.LDAPAuthConfig)) // a token can be imported without it
	if err != nil {
		return nil, err
	}
	account, err := accounts.Get(tx, name)
	if err != nil {
		return nil, err
	}
	user, _, err := users.Find(tx, name)
	if err != nil {
		return nil, err
	}
	l := auth.Grant(c)
	l.Role, l.Groups = role, lowercaseSet(slices.Concat(account.Groups, user.Groups))
	for _, name := range l.Groups {
		group, _, err := groups.Find(tx, name)
		if err != nil {
			return nil, err
		}
		l.Policies = append(l.Policies, group.Policies...)
	}
	l.Policies = lowercaseSet(append(l.Policies, user.Policies...))
	return l, nil
}

// mappingTerms returns what the configuration, a group or a user adds to a login.
func mappingTerms(tx engine.Tx, record string) (*engine.Login, error) {
	kind, name, _ := strings.Cut(record, "/")
	if kind == configPath {
		c, err := loadConfig(tx)
		return auth.Grant(c), err
	}
	l, memberOf := &engine.Login{NoDefaultPolicy: true}, []string{name}
	if kind == "users" {
		user, err := users.Get(tx, name)
		if err != nil {
			return nil, err
		}
		l.Policies, memberOf = user.Policies, user.Groups
	}
	for _, name := range memberOf {
		group, _, err := groups.Find(tx, name)
		if err != nil {
			return nil, err
		}
		l.Policies = slices.Concat(l.Policies, group.Policies)
	}
	return l, nil
}
