package people

import (
	"maps"
	"path"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// An admin of a team's environment is an enabled member of its admin role who has a login, or a
// group of an identity provider in that role. See docs/internals/design/access.md#the-last-admin.

// OffboardPath is the only route that may remove a last admin.
const OffboardPath = "sys/access/offboard"

// AddAdmin is the advice for an environment without an admin.
const AddAdmin = "'conclave team add TEAM NAME --role admin --env ENV'"

// CheckAdmins rejects a transaction that takes the last admin from an environment of a team.
func (d Directory) CheckAdmins(tx *state.Tx) error {
	lost, err := d.LosingAdmins(tx)
	if err != nil || lost == "" {
		return err
	}
	return fault.New(fault.Precondition, "this would leave %s without an admin; first add another with %s, or have an operator run 'conclave access offboard NAME'", lost, AddAdmin)
}

// LosingAdmins names the environments whose last admin a transaction removes, as in
// "web (dev, prod)". It returns "" if there are none.
func (d Directory) LosingAdmins(tx *state.Tx) (string, error) {
	affected := map[string][]string{}
	for key, record := range tx.Written() {
		v, open := tx.View.In(key.Namespace)
		if !open {
			continue
		}
		policies, err := d.policiesThrough(tx.In(v), key.Path, record == nil)
		if err != nil {
			return "", err
		}
		if len(policies) > 0 {
			affected[key.Namespace] = append(affected[key.Namespace], policies...)
		}
	}
	var all []string
	for _, namespace := range slices.Sorted(maps.Keys(affected)) {
		v, _ := tx.View.In(namespace)
		lost, err := d.losing(tx.In(v), affected[namespace], nobody)
		if err != nil {
			return "", err
		}
		all = append(all, lost...)
	}
	return strings.Join(all, ", "), nil
}

// AdministeredOnlyBy is LosingAdmins for entities that are blocked. A provider's group is blocked
// with all of its known members.
func (d Directory) AdministeredOnlyBy(v *state.View, entityIDs map[string]bool) (string, error) {
	groups, err := d.Identities.Groups(v)
	if err != nil {
		return "", err
	}
	isBlocked := func(h identity.Holder) bool {
		ids := []string{h.ID}
		if h.External {
			ids = groups.Group(h.ID).Members(v)
		}
		return len(ids) > 0 && !slices.ContainsFunc(ids, func(id string) bool { return !entityIDs[id] })
	}
	lost, err := d.losing(v.Begin(false), adminRoles(v), isBlocked)
	return strings.Join(lost, ", "), err
}

func nobody(identity.Holder) bool { return false }

func adminRoles(v *state.View) (names []string) {
	for record := range v.Scan(teams.Prefix, "") {
		t, _ := teams.Find(v, path.Base(record))
		for _, environment := range t.Environments {
			names = append(names, teams.RoleName(path.Base(record), environment, teams.Admin))
		}
	}
	return names
}

// policiesThrough returns the policies that somebody can lose by the change of a record.
func (d Directory) policiesThrough(tx *state.Tx, record string, deleted bool) ([]string, error) {
	v := tx.View
	switch {
	case record == mount.TablePath:
		if disables, err := d.disablesMethod(tx); !disables {
			return nil, err
		}
		return adminRoles(v), nil
	case deleted && strings.HasPrefix(record, access.PoliciesPrefix):
		return []string{record[len(access.PoliciesPrefix):]}, nil
	case deleted && !strings.HasPrefix(record, "core/"):
		mountID, _, _ := strings.Cut(record, "/")
		m := d.Mounts.ByPrefix(v, mountID+"/")
		if m == nil || !storesUsers(m) || !strings.HasPrefix(record, userRecord(m, "")) {
			return nil, nil
		}
		id, err := identity.ByAlias(v.Begin(false), m, record[len(userRecord(m, "")):])
		if err != nil {
			return nil, err
		}
		record = identity.EntitiesPrefix + id
	}
	return d.Identities.PoliciesThrough(v, record)
}

func storesUsers(m *mount.Mount) bool { return m.Engine.Auth.UserNames && m.Engine.Auth.Roles != nil }

func userRecord(m *mount.Mount, name string) string {
	return m.Prefix + m.Engine.Auth.Roles.Prefix + name
}

// methodsIn returns the auth methods that a transaction leaves enabled by their accessors, and how
// many it disables.
func (d Directory) methodsIn(tx *state.Tx) (enabled map[string]*mount.Mount, disabled int, err error) {
	stored, err := d.Mounts.Table(tx.View)
	if err != nil {
		return nil, 0, err
	}
	changed, err := state.Read(tx, mount.TablePath, new(peerv1.MountTable))
	enabled = map[string]*mount.Mount{}
	for _, m := range stored.ByPath {
		switch {
		case !m.Method:
		case slices.ContainsFunc(changed.Entries, func(e *peerv1.MountTable_Entry) bool { return e.Id+"/" == m.Prefix }):
			enabled[m.Accessor] = m
		default:
			disabled++
		}
	}
	return enabled, disabled, err
}

func (d Directory) disablesMethod(tx *state.Tx) (bool, error) {
	_, disabled, err := d.methodsIn(tx)
	return err == nil && disabled > 0, err
}

// losing returns a text for each team whose admin roles among some policies had an admin, and have
// none who is not blocked after the transaction.
func (d Directory) losing(tx *state.Tx, policies []string, isBlocked func(identity.Holder) bool) (all []string, err error) {
	environments := map[string][]string{}
	for _, name := range access.Sorted(policies) {
		if !strings.HasSuffix(name, "."+teams.Admin) {
			continue
		}
		role, isRole := teams.RoleOf(tx.View, name)
		if !isRole {
			continue
		}
		if lost, err := d.loses(tx, role, isBlocked); err != nil {
			return nil, err
		} else if lost {
			environments[role.Team] = append(environments[role.Team], role.Environment)
		}
	}
	for _, team := range slices.Sorted(maps.Keys(environments)) {
		all = append(all, team+" ("+strings.Join(environments[team], ", ")+")")
	}
	return all, nil
}

func (d Directory) loses(tx *state.Tx, role teams.Role, isBlocked func(identity.Holder) bool) (bool, error) {
	record, exists, err := tx.Get(teams.Prefix + role.Team)
	if !exists || !slices.Contains(teams.FromIndex(&record.Index).Environments, role.Environment) {
		return false, err
	}
	name := teams.RoleName(role.Team, role.Environment, role.Level)
	if has, err := d.hasAdmin(tx, name, isBlocked); has || err != nil {
		return false, err
	}
	return d.hasAdmin(tx.View.Begin(false), name, nobody)
}

func (d Directory) hasAdmin(tx *state.Tx, role string, isBlocked func(identity.Holder) bool) (bool, error) {
	if _, exists, err := tx.Get(access.PoliciesPrefix + role); !exists {
		return false, err
	}
	groups, err := d.Identities.Groups(tx.View)
	if err != nil {
		return false, err
	}
	methods, _, err := d.methodsIn(tx)
	if err != nil {
		return false, err
	}
	return d.Identities.HasHolder(tx, groups.IDOf(role), role, func(h identity.Holder) (bool, error) {
		m := methods[h.Accessor]
		switch {
		case m == nil || isBlocked(h):
			return false, nil
		case h.External || !storesUsers(m):
			return true, nil
		}
		_, exists, err := tx.Get(userRecord(m, h.Name))
		return exists, err
	})
}
