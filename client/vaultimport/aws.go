package vaultimport

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/aws"
)

var awsEngine = lazily(aws.Engine)

// awsMount copies the settings and roles of an AWS secrets engine.
func (i *importer) awsMount(ctx context.Context, mount string) error {
	i.noteLeases(ctx, mount)
	if err := i.awsConnection(ctx, awsEngine(), mount, "config/root"); err != nil {
		return err
	}
	if err := i.awsItem(ctx, "settings", awsEngine(), mount, "config/lease"); err != nil {
		return err
	}
	err := i.all(ctx, mount+"/roles", atOnce, func(ctx context.Context, name string) error {
		return i.awsItem(ctx, "roles", awsEngine(), mount, "roles/"+name)
	})
	if err != nil {
		return err
	}
	return i.all(ctx, mount+"/static-roles", 1, func(_ context.Context, name string) error {
		i.left(mount+"/static-roles/"+name, "the source rotates its access key, and only one system can do that: "+
			"delete the role at the source, which deletes its key, then create it here")
		return nil
	})
}

func (i *importer) awsItem(ctx context.Context, kind string, e *engine.Engine, mount, within string) error {
	path := mount + "/" + within
	fields, err := i.settings(ctx, path)
	if err == nil && fields != nil {
		_, err = i.adopt(ctx, thing{kind: kind, path: path, within: within, of: e, fields: fields})
	}
	if i.forbidden(path, err) {
		return nil
	}
	return err
}

// awsConnection copies a configuration with the access key that a snapshot has. One that an
// operator has completed is not compared.
func (i *importer) awsConnection(ctx context.Context, e *engine.Engine, mount, within string) error {
	path := mount + "/" + within
	theirs, err := i.settings(ctx, path)
	if i.forbidden(path, err) {
		return nil
	}
	if err != nil {
		return err
	}
	var ours object
	found, ok, err := i.find(ctx, path, &ours)
	if !ok || err != nil {
		return err
	}
	hasCredentials := func(o object) bool { return chosenOf(o)["access_key"] != nil || o["role_arn"] != nil }
	unreadable := []string{"role_arn", "identity_token_audience", "identity_token_ttl"}
	hasKey := i.Snapshot != nil && i.Snapshot.contents.Hidden[path] != nil
	if !hasKey {
		unreadable = append(unreadable, "access_key")
	} else if !same(theirs["access_key"], asJSON(i.Snapshot.contents.Hidden[path]["access_key"])) {
		i.newerThanSnapshot(path)
		return nil
	}
	_, untouched, err := i.sinceImport(ctx, i.ledger.get(path), nil)
	if err != nil {
		return err
	}
	keep := found && (!untouched || !hasKey && hasCredentials(ours)) // a run without a snapshot must not erase the key
	if (hasCredentials(theirs) || e == awsEngine()) && !hasCredentials(ours) && (keep || !hasKey) {
		i.left(path, "its AWS credentials cannot be read: write role_arn, or access_key and secret_key, to %s", path)
	}
	if keep {
		i.present("settings", 1)
		i.met.Store(path, present)
		return nil
	}
	if e != awsEngine() && theirs["iam_server_id_header_value"] == nil {
		i.left(path, "logins require a server ID here: write iam_server_id_header_value to %s, and let all clients sign it", path)
		return nil
	}
	if theirs["rotation_period"] != nil || theirs["rotation_schedule"] != nil {
		i.left(path, lesser, "a rotation schedule in this configuration")
	}
	maps.DeleteFunc(theirs, func(name string, _ json.RawMessage) bool {
		return slices.Contains(unreadable, name) || strings.HasPrefix(name, "rotation_")
	})
	if theirs != nil {
		_, err = i.adopt(ctx, thing{kind: "settings", path: path, within: within, of: e, fields: theirs})
	}
	return err
}

// awsMethod copies the settings of an AWS auth method. It says why the method would know other
// callers by the source's aliases, or returns "".
func (i *importer) awsMethod(ctx context.Context, at string) (reason string, err error) {
	e := methodKinds()["aws"].engine
	var ours object
	theirs, err := i.settings(ctx, at+"/config/client")
	if err == nil {
		_, _, err = i.find(ctx, at+"/config/client", &ours)
	}
	if err != nil {
		return "", err
	}
	if endpoint := chosenOf(ours)["sts_endpoint"]; endpoint != nil && !same(endpoint, theirs["sts_endpoint"]) {
		return at + " trusts a different STS in the cluster: make its sts_endpoint match the source and run the import again", nil
	}
	if err := i.awsConnection(ctx, &e, at, "config/client"); err != nil {
		return "", err
	}
	err = i.all(ctx, at+"/config/sts", atOnce, func(ctx context.Context, account string) error {
		return i.awsItem(ctx, "settings", &e, at, "config/sts/"+account)
	})
	if err != nil {
		return "", err
	}
	return i.awsAliases(ctx, at)
}

// awsAliases copies config/identity, unless roles of the cluster depend on another one.
func (i *importer) awsAliases(ctx context.Context, at string) (reason string, err error) {
	type identity struct {
		Alias    string   `json:"iam_alias"`
		Metadata []string `json:"iam_metadata"`
	}
	path := at + "/config/identity"
	theirs, ours := identity{}, identity{"role_id", []string{"account_id", "auth_type"}}
	data, err := i.from.read(ctx, path, "")
	if err != nil || data == nil {
		return "", err
	}
	if err := json.Unmarshal(data, &theirs); err != nil {
		return "", err
	}
	mounted, _, err := i.find(ctx, path, &ours)
	if err != nil || theirs.Alias == ours.Alias && slices.Equal(theirs.Metadata, ours.Metadata) {
		return "", err
	}
	reason = "callers would get other aliases than at the source: make " + path + " match the source and run the import again"
	if mounted {
		if roles, err := i.to.Call(ctx, "list", at+"/role", nil); err != nil || fieldOf(roles, "keys") != "[]" {
			return reason, err
		}
	}
	if made, err := i.put(ctx, path, theirs); !made {
		return reason, err
	}
	i.copied("settings", 1)
	return "", nil
}
