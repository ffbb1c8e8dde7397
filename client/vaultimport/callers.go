package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// findStrangers notes the auth methods of the cluster that may know somebody else by the names that
// the source has. Its aliases and external groups would give them the rights of others. Its roles
// and users stay behind as well: without their aliases they would get new entities at their next
// login, without the policies that deny them something.
func (i *importer) findStrangers(ctx context.Context) error {
	for _, at := range slices.Sorted(maps.Keys(i.methods)) {
		m := i.methods[at]
		there := i.here[strings.TrimPrefix(at, "auth/")+"/"]
		if there == nil && m.Type != "aws" { // a dry run does not make it, but must report the AWS settings
			continue
		}
		reason, err := i.otherCallers(ctx, at, m, there)
		if err != nil {
			return err
		}
		if reason != "" {
			i.strangers[m.Accessor], m.stays = reason, reason
		}
	}
	return nil
}

// otherCallers says why a method may know somebody else, and what to do then. It is empty if the
// method was taken over from the source, or trusts the same.
func (i *importer) otherCallers(ctx context.Context, at string, m, there *method) (string, error) {
	switch m.Type {
	case "approle", "userpass": // what proves a name cannot be compared
		if there.Config.ImportedFrom == m.Accessor {
			return "", nil
		}
		return fmt.Sprintf("%s was not imported from this source, so the same name may identify somebody else: "+
			"move the cluster's method and its logins with `conclave write sys/remount from=%[1]s to=%[1]s-conclave`, "+
			"or merge the two by writing imported_from=%[2]q to sys/%[1]s/tune; then run the import again with --update", advice.Quote(at), m.Accessor), nil
	case "aws":
		reason, err := i.awsMethod(ctx, at)
		if errors.Is(err, errForbidden) {
			return "the source token has no permission to read " + at + "/config/*", nil
		}
		return reason, err
	case "cert":
		return i.otherRole(ctx, at+"/certs", "certificate", "move it to another auth method")
	case "token", "ns_token":
		return i.otherRole(ctx, at+"/roles", "allowed_entity_aliases", "set the field to match a source role, or delete the role")
	}
	e := methodKinds()[m.Type].engine
	ours, err := i.have(ctx, at+"/config")
	if err != nil {
		return "", err
	}
	if route, _ := routeAt(&e, "config"); decode(route, ours) == nil { // it trusts nobody yet
		return "", nil
	}
	m.compared = true
	if same, err := i.config(ctx, at, &e); same || err != nil {
		return "", err
	}
	return at + " may trust a different identity provider in the cluster: make " + at + "/config match the source and run the import again", nil
}

// otherRole names a role of the cluster that trusts somebody whom no role of the source does. The
// field says whom, and next what to do then.
func (i *importer) otherRole(ctx context.Context, folder, field, next string) (string, error) {
	var ours struct{ Keys []string }
	data, err := i.to.Call(ctx, "list", folder, nil)
	if err == nil {
		err = json.Unmarshal(data, &ours)
	}
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return "", err
	}
	trusted := map[string]bool{"null": true, "[]": true, `""`: true}
	if len(ours.Keys) > 0 {
		names, err := i.from.list(ctx, folder)
		for n := 0; n < len(names) && err == nil; n++ {
			if data, err = i.from.read(ctx, folder+"/"+names[n], ""); err == nil {
				trusted[fieldOf(data, field)] = true
			}
		}
		if err != nil && !errors.Is(err, errForbidden) { // what cannot be read is not the same
			return "", err
		}
	}
	for _, name := range ours.Keys {
		if data, err = i.have(ctx, folder+"/"+name); err != nil {
			return "", err
		}
		if !trusted[fieldOf(data, field)] {
			return fmt.Sprintf("the role %s/%s has a different %s than the source's roles, so it may authenticate somebody else under the same name: %s, and run the import again", folder, name, field, next), nil
		}
	}
	return "", nil
}

func fieldOf(data json.RawMessage, name string) string {
	var fields object
	if json.Unmarshal(data, &fields) != nil || fields[name] == nil {
		return "null"
	}
	return string(canonical(fields[name]))
}
