package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	ldapengine "github.com/conclave-secrets/conclave/engine/ldap"
)

var ldapEngine = lazily(ldapengine.Engine)

const unreadableBindpass = "bindpass and a TLS client certificate cannot be read: write them here, such as with `conclave write %s bindpass`"

// dropIgnored removes what Vault returns only because its LDAP method and engine share their
// settings.
func dropIgnored(fields object, config proto.Message) {
	for _, name := range proto.GetExtension(config.ProtoReflect().Descriptor().Options(), conclavev1.E_Ignorable).([]string) {
		if name != "alias_metadata" { // its loss is reported
			delete(fields, name)
		}
	}
}

// ldapMethod copies the configuration last. It lets everybody in the directory log in, so the
// policies of all groups and users, which could deny something, must be there by then.
func (i *importer) ldapMethod(ctx context.Context, at string, m *method) error {
	path, e := at+"/config", methodKinds()[m.Type].engine
	fields, err := i.settings(ctx, path)
	if err != nil {
		return err
	}
	users, err := i.from.list(ctx, at+"/users")
	if err != nil {
		return err
	}
	groups, err := i.from.list(ctx, at+"/groups")
	if err != nil {
		return err
	}
	if reason := cmp.Or(m.stays, otherNames(fields, len(users) > 0)); reason != "" {
		i.left(path, "%s", reason)
		return nil
	}
	complete := true
	for folder, names := range map[string][]string{"groups/": groups, "users/": users} {
		for _, name := range names {
			ok, err := i.ldapMapping(ctx, thing{kind: "roles", path: at + "/" + folder + name, within: folder + name, of: &e})
			if err != nil {
				return err
			}
			complete = complete && ok
		}
	}
	switch {
	case m.compared:
	case !complete:
		i.left(path, "users could log in without the policies of a group or user that is not imported: fix what is reported for it and run the import again")
	default:
		_, err = i.config(ctx, at, &e)
	}
	return err
}

// otherNames says why users could have other names here than at the source, which takes them from
// what they type.
func otherNames(fields object, hasUsers bool) string {
	var c struct {
		Upndomain, Userattr, Userfilter string
		AsAlias                         bool `json:"username_as_alias"`
		CaseSensitive                   bool `json:"case_sensitive_names"`
	}
	_ = json.Unmarshal(encode(fields), &c) // adopt reports a value of the wrong type
	filter := strings.ToLower(c.Userfilter)
	searched := c.Upndomain != "" || filter == "" || strings.Contains(filter, ".userattr") || strings.Contains(filter, "("+strings.ToLower(c.Userattr)+"=")
	switch {
	case c.CaseSensitive:
		return fmt.Sprintf(wider, "case_sensitive_names")
	case !searched && (c.AsAlias || hasUsers):
		return "Conclave names users after userattr, which userfilter does not search: set userattr at the source to the attribute that users type, and run the import again"
	}
	return ""
}

// ldapMapping reports whether the cluster has the same group or user afterward.
func (i *importer) ldapMapping(ctx context.Context, t thing) (ok bool, err error) {
	if strings.Count(t.within, "/") > 1 {
		i.left(t.path, "a name cannot contain a slash")
		return false, nil
	}
	if t.fields, err = i.settings(ctx, t.path); err != nil || t.fields == nil || len(t.fields) == 0 && i.ledger.get(t.path) == nil {
		return true, err
	}
	var groups string
	if json.Unmarshal(t.fields["groups"], &groups) == nil { // the cluster sorts them
		t.fields["groups"], _ = json.Marshal(slices.Compact(slices.Sorted(strings.SplitSeq(groups, ",")))) // strings always encode
	}
	became, err := i.adopt(ctx, t)
	return became != behind || i.ledger.get(t.path) == nil && len(t.fields) == 0, err
}

// ldapMount copies the configuration and the dynamic roles of an LDAP secrets engine.
func (i *importer) ldapMount(ctx context.Context, mount string) error {
	fields, err := i.settings(ctx, mount+"/config")
	if err != nil {
		return err
	}
	config := new(conclavev1.LDAPConfig)
	dropIgnored(fields, config)
	delete(fields, "last_bind_password_rotation")
	if len(fields) > 0 {
		became, err := i.adopt(ctx, thing{kind: "connections", path: mount + "/config", route: routeOf(config), fields: fields})
		if err != nil {
			return err
		}
		if err := i.owePassword(ctx, mount+"/config", became, unreadableBindpass); err != nil {
			return err
		}
	}
	i.noteLeases(ctx, mount)
	err = i.all(ctx, mount+"/library", 1, func(_ context.Context, name string) error {
		i.left(mount+"/library/"+name, "Conclave does not check out shared accounts: use a dynamic or static role")
		return nil
	})
	if err == nil && i.Snapshot == nil {
		err = i.omitStaticRoles(ctx, mount+"/static-role")
	}
	if err != nil {
		return err
	}
	return i.all(ctx, mount+"/role", atOnce, func(ctx context.Context, name string) (err error) {
		t := thing{kind: "roles", path: mount + "/role/" + name, within: "role/" + name, of: ldapEngine()}
		if strings.Contains(name, "/") {
			i.left(t.path, "a role name cannot contain a slash")
			return nil
		}
		if t.fields, err = i.settings(ctx, t.path); err == nil && t.fields != nil {
			_, err = i.adopt(ctx, t)
		}
		return err
	})
}
