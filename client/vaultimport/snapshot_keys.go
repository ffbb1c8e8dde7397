package vaultimport

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/importer/vaultsnapshot"
)

// The forms of items that only a snapshot supplies.
const (
	snapshotKeyForm = "snapshot-key"
	staticRoleForm  = "static-role"
	issuerForm      = "issuer-settings"
)

// addSnapshotForms is not called in a run without a snapshot, which leaves these items alone.
func (i *importer) addSnapshotForms() {
	i.forms[staticRoleForm] = form{}
	i.forms[snapshotKeyForm] = form{gone: func(_ context.Context, path string) (bool, error) {
		m := i.Snapshot.contents.MountOf(path)
		return m == nil || m.Keys[path] == nil, nil
	}}
	i.forms[issuerForm] = form{ // settings go with their issuer
		state:  i.only(slices.Concat(issuerFields, defaultFields)...),
		gone:   func(context.Context, string) (bool, error) { return true, nil },
		remove: func(context.Context, string) error { return nil },
	}
}

// snapshotKeys imports the keys and static roles of a mount through its ordinary routes.
func (i *importer) snapshotKeys(ctx context.Context, m *vaultsnapshot.Mount) error {
	switch m.Type {
	case "database":
		return i.staticRoles(ctx, databaseEngine(), m.Path, "static-roles")
	case "ldap", "openldap":
		return i.staticRoles(ctx, ldapEngine(), m.Path, "static-role")
	}
	return inParallel(ctx, slices.Sorted(maps.Keys(m.Keys)), func(ctx context.Context, path string) error {
		if m.Type != "transit" {
			return i.recreate(ctx, item{kind: "keys", path: path, form: snapshotKeyForm, source: m.Keys[path].Request})
		}
		if err := i.restoreKey(ctx, m, path); err != nil || i.settled(path) {
			return err
		}
		return i.reserveKey(ctx, path)
	})
}

// recreate reconciles an item that cannot be read or overwritten. Its source is its request.
func (i *importer) recreate(ctx context.Context, it item) error {
	found, ok, err := i.find(ctx, it.path, new(object))
	if !ok || err != nil {
		return err
	}
	it.exists, it.opaque = found, true
	it.write = func(ctx context.Context, replace bool) (bool, error) {
		if replace {
			if err := i.remove(ctx, it.record()); err != nil {
				return false, err
			}
		}
		return i.put(ctx, it.path, it.source)
	}
	_, err = i.reconcile(ctx, it)
	return err
}

func (i *importer) staticRoles(ctx context.Context, e *engine.Engine, mount, folder string) error {
	return i.all(ctx, mount+"/"+folder, atOnce, func(ctx context.Context, name string) error {
		t := thing{path: mount + "/" + folder + "/" + name}
		if strings.Contains(name, "/") {
			i.left(t.path, "a role name cannot contain a slash")
			return nil
		}
		t.route, _ = routeAt(e, folder+"/"+name)
		return i.staticRole(ctx, mount, t)
	})
}

func (i *importer) staticRole(ctx context.Context, mount string, t thing) error {
	var err error
	if t.fields, err = i.settings(ctx, t.path); err != nil || t.fields == nil || t.route == nil {
		return err
	}
	var live struct {
		Connection string    `json:"db_name"`
		Rotated    time.Time `json:"last_vault_rotation"`
	}
	if err := json.Unmarshal(encode(t.fields), &live); err != nil {
		return err
	}
	hidden := i.Snapshot.contents.Hidden[t.path]
	if hidden == nil || !live.Rotated.IsZero() && hidden["last_vault_rotation"] != live.Rotated.UTC().Format(time.RFC3339) {
		i.newerThanSnapshot(t.path)
		return nil
	}
	if !i.settled(strings.TrimSuffix(mount+"/config/"+live.Connection, "/")) {
		i.left(t.path, "its connection is not imported: fix what is reported for it, and run the import again")
		return nil
	}
	request, ok := i.known(t)
	if !ok {
		return nil
	}
	request["skip_import_rotation"] = asJSON(true)
	for field, value := range hidden {
		request[field] = asJSON(value)
	}
	return i.recreate(ctx, item{kind: "roles", path: t.path, form: staticRoleForm, source: request})
}

func (i *importer) restoreKey(ctx context.Context, m *vaultsnapshot.Mount, path string) error {
	key, name := m.Keys[path], strings.TrimPrefix(path, m.Path+"/keys/")
	if err := refusal(ctx, transitEngine(), engine.Options{}, "restore/"+name, asJSON(key.Request)); err != nil {
		i.rejected(path, err)
		return nil
	}
	var ours transitKey
	found, ok, err := i.find(ctx, path, &ours)
	if !ok || err != nil {
		return err
	}
	it := item{
		kind: "keys", path: path, form: keyForm, source: key.Request, exists: found, opaque: true,
		conflict: "the cluster has a key of this name that somebody else created or changed: delete it, and run the import again",
		write: func(ctx context.Context, replace bool) (bool, error) {
			if replace && !i.DryRun {
				return i.updateKey(ctx, path, m.Path+"/restore/"+name, key)
			}
			return i.put(ctx, m.Path+"/restore/"+name, key.Request)
		},
	}
	if found && !owned(i.ledger.get(path)) { // an import without a ledger may have copied it
		it.proven, _ = i.isSameKey(ctx, m.Path, name, &ours, &ours) // an error proves nothing
	}
	_, err = i.reconcile(ctx, it)
	return err
}

// updateKey also writes the settings and trims the key, because a restore only adds versions.
func (i *importer) updateKey(ctx context.Context, path, restore string, key *vaultsnapshot.Key) (bool, error) {
	_, err := i.to.Call(ctx, "write", restore, map[string]any{"backup": key.Request["backup"], "force": true})
	if refused(err) { // the source has another key of this name now
		if err = i.removeKey(ctx, path); err == nil {
			return i.put(ctx, restore, key.Request)
		}
	}
	if refused(err) {
		i.rejected(path, err)
		return false, nil
	}
	if err != nil {
		return false, err
	}
	settings := maps.Clone(key.Shown)
	oldest := asJSON(settings["min_available_version"])
	delete(settings, "min_available_version")
	delete(settings, "latest_version")
	if ok, err := i.put(ctx, path+"/config", settings); !ok || string(oldest) == "0" || string(oldest) == "null" {
		return ok, err
	}
	return i.put(ctx, path+"/trim", object{"min_available_version": oldest})
}
