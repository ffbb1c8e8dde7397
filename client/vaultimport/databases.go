package vaultimport

import (
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/engine/database/driver"
)

var databaseEngine = lazily(database.Engine)

// databases copies the connections and roles of a mount of the database engine. Accounts that the
// source has given out end with it, and it goes on to rotate its static roles.
func (i *importer) databases(ctx context.Context, mount string) error {
	err := i.all(ctx, mount+"/config", atOnce, func(ctx context.Context, name string) error {
		within := "config/" + name
		fields, err := i.settings(ctx, mount+"/"+within)
		if err != nil || fields == nil {
			return err
		}
		unfold(fields)
		restoreURL(fields)
		i.Snapshot.replaceURL(mount+"/"+within, fields)
		delete(fields, "verify_connection") // each write says it
		t := thing{
			kind: "connections", path: mount + "/" + within, within: within, of: databaseEngine(), fields: fields,
			hidden: object{"verify_connection": json.RawMessage("false")}, // there is no password yet
		}
		if t.proven, err = i.lacksPassword(ctx, t.path); err != nil {
			return err
		}
		became, err := i.adopt(ctx, t)
		if err != nil {
			return err
		}
		return i.owePassword(ctx, t.path, became, "its password cannot be read: write it with `conclave write %s password`")
	})
	if err != nil {
		return err
	}
	err = i.all(ctx, mount+"/roles", atOnce, func(ctx context.Context, name string) error {
		within := "roles/" + name
		fields, err := i.settings(ctx, mount+"/"+within)
		if err != nil || fields == nil {
			return err
		}
		_, err = i.adopt(ctx, thing{kind: "roles", path: mount + "/" + within, within: within, of: databaseEngine(), fields: fields})
		return err
	})
	if err != nil || i.Snapshot != nil {
		return err
	}
	if i.status.Rehearsal {
		i.remark(mount, "its leases are compared only with --snapshot")
	} else {
		i.noteLeases(ctx, mount)
	}
	return i.omitStaticRoles(ctx, mount+"/static-roles")
}

// restoreURL undoes how Vault shows a connection_url that is not a URL, such as "host=db
// port=5432": Vault parses it as a relative URL, and percent-encodes the path. What does not parse,
// or has a scheme, is shown as written.
func restoreURL(fields object) {
	var shown string
	if json.Unmarshal(fields["connection_url"], &shown) != nil {
		return
	}
	u, err := url.Parse(shown)
	if err != nil || u.Scheme != "" || u.Host != "" || u.String() != shown {
		return
	}
	written := u.Path
	if u.ForceQuery || u.RawQuery != "" {
		written += "?" + u.RawQuery
	}
	if strings.Contains(shown, "#") {
		written += "#" + u.Fragment
	}
	fields["connection_url"], _ = json.Marshal(written) // a string always encodes
}

// expanded returns a connection or role as gRPC returns it. Vault returns
// statements as written, also if a string holds a JSON list or Base64.
func expanded(m proto.Message) proto.Message {
	var all []*[]string
	m = proto.Clone(m)
	switch m := m.(type) {
	case *conclavev1.DatabaseConfig:
		all = append(all, &m.RootRotationStatements)
		if m.TlsCa == "0" { // Terraform's placeholder for no CA, which gRPC omits
			m.TlsCa = ""
		}
	case *conclavev1.DatabaseRole:
		all = append(all, &m.CreationStatements, &m.RenewStatements, &m.RevocationStatements, &m.RollbackStatements)
	}
	for _, statements := range all {
		*statements = driver.Expand(*statements)
	}
	return m
}

// settings reads those that somebody has chosen.
func (i *importer) settings(ctx context.Context, path string) (fields object, err error) {
	data, err := i.from.read(ctx, path, "")
	if err == nil && data != nil {
		err = json.Unmarshal(data, &fields)
	}
	return chosenOf(fields), err
}

// chosenOf leaves out what is empty, which means that nobody has set it.
func chosenOf(fields object) object {
	maps.DeleteFunc(fields, func(_ string, value json.RawMessage) bool {
		return slices.Contains([]string{"null", "0", "false", `""`, "[]", "{}"}, string(value))
	})
	return fields
}

// unfold puts the settings of a connection beside the others. They are written so, and read inside
// of one.
func unfold(fields object) {
	const inside = "connection_details"
	var details object
	_ = json.Unmarshal(fields[inside], &details) // what is no object has no settings
	delete(fields, inside)
	maps.Copy(fields, chosenOf(details))
}
