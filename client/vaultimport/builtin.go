package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/access"
	coremount "github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
)

// Every cluster has these items, and all of its clients depend on them. So an import replaces them
// only in a cluster that is not in use yet.
const (
	defaultPolicy = "sys/policies/acl/default"
	tokenSettings = "sys/mounts/auth/token/tune"
	initialMount  = "secret"
)

// newClusterRecord says that the first run found an unused cluster. Without it, a cluster that
// runs on what an earlier release imported would look the same.
const newClusterRecord = "sys/imports/new-cluster"

// inspectUse sets newCluster. Users and teams do not count, because setting up a cluster adds some.
func (i *importer) inspectUse(ctx context.Context) error {
	if i.ledger == nil || i.status.CutOver != 0 || len(i.ledger.records) > 0 && i.ledger.get(newClusterRecord) == nil {
		return nil
	}
	lists := map[string]string{"sys/namespaces": "list", "sys/apps": "read"}
	for path, m := range i.ourMounts {
		switch at := strings.TrimSuffix(path, "/"); {
		case m.isSystem(), owned(i.ledger.get("sys/mounts/" + at)):
		case m.version() == "2":
			lists[at+"/metadata"] = "list"
		default:
			return nil
		}
	}
	for path, verb := range lists {
		if empty, err := i.isEmpty(ctx, verb, path); !empty {
			return err
		}
	}
	i.newCluster = true
	i.ledger.set(newClusterRecord, &record{Path: newClusterRecord, Form: "marker", Notes: map[string]string{noteFound: "true"}})
	return nil
}

func (i *importer) isEmpty(ctx context.Context, verb, path string) (bool, error) {
	var fields object
	data, err := i.to.Call(ctx, verb, path, nil)
	if errors.Is(err, client.ErrDenied) || refused(err) {
		return errors.Is(err, client.ErrNotFound), nil
	}
	return err == nil && json.Unmarshal(data, &fields) == nil && len(chosenOf(fields)) == 0, err
}

// replaceInitialMount lets the cluster decide whether the mount is unused, in the same transaction.
func (i *importer) replaceInitialMount(ctx context.Context, at string, theirs, ours mount, input map[string]any, config object) (bool, error) {
	it := i.mountItem(at, theirs.Accessor, input, config, nil, theirs.own)
	r := i.ledger.get(it.path)
	isInitial := at == initialMount && i.newCluster && ours.Description == coremount.Initial().Description
	canReplace := (r == nil || r.Pending) && input["type"] == "kv" && theirs.Accessor != ""
	if !isInitial || !canReplace {
		return false, nil
	}
	if theirs.version() != "2" { // teams need versions
		if none, err := i.isEmpty(ctx, "read", "sys/teams"); !none {
			return false, err
		}
	}
	it.notes[noteInitial] = "true"
	it.write = func(ctx context.Context, _ bool) (bool, error) {
		if i.DryRun {
			return true, nil
		}
		input["config"] = withSystemTTLs(config, theirs.own)
		err := i.createWithID(ctx, it.path, theirs.Accessor, input)
		if refused(err) || errors.Is(err, client.ErrDenied) {
			return false, nil
		}
		return err == nil, err
	}
	became, err := i.reconcile(ctx, it)
	return became == made, err
}

// restoreBuiltIn is the removal of an item that has replaced a built-in one.
func (i *importer) restoreBuiltIn(ctx context.Context, r *record) (isBuiltIn bool, err error) {
	switch {
	case r.Path == defaultPolicy:
		_, err = i.to.Call(ctx, "write", r.Path, map[string]string{"policy": strings.TrimPrefix(access.DefaultText, "\n")})
	case r.Form == tokenMethodForm:
		var ours json.RawMessage
		if ours, err = i.have(ctx, tokenSettings); err == nil {
			_, err = i.to.Call(ctx, "write", tokenSettings, withSystemTTLs(retuned(nil, chosen(ours)), ownSettings{}))
		}
	case r.Notes[noteInitial] != "":
		if _, err = i.to.Call(ctx, "delete", r.Path, nil); err == nil {
			_, err = i.to.Call(ctx, "write", r.Path, map[string]string{"type": "kv-v2", "description": coremount.Initial().Description})
		}
	default:
		return false, nil
	}
	return true, err
}

func isOurDefault(text string) bool {
	return strings.TrimSpace(text) == strings.TrimSpace(access.DefaultText)
}

// The rules of Vault's built-in policy default: those of all versions, and those of some.
var (
	always = map[string]policy.Capability{
		"auth/token/lookup-self": policy.Read, "auth/token/renew-self": policy.Update, "auth/token/revoke-self": policy.Update,
		"cubbyhole/*":           policy.Create | policy.Read | policy.Update | policy.Delete | policy.List,
		"sys/capabilities-self": policy.Update, "sys/internal/ui/resultant-acl": policy.Read,
		"sys/leases/lookup": policy.Update, "sys/leases/renew": policy.Update, "sys/renew": policy.Update,
		"sys/tools/hash": policy.Update, "sys/tools/hash/*": policy.Update,
		"sys/wrapping/lookup": policy.Update, "sys/wrapping/unwrap": policy.Update, "sys/wrapping/wrap": policy.Update,
	}
	sometimes = map[string]policy.Capability{
		"identity/entity/id/{{identity.entity.id}}": policy.Read, "identity/entity/name/{{identity.entity.name}}": policy.Read,
		"identity/oidc/provider/+/authorize": policy.Read | policy.Update, "sys/control-group/request": policy.Update,
	}
)

// isUsualDefault reports whether nobody has changed Vault's policy default. The cluster then keeps
// its own, which the CLI and the console need.
func isUsualDefault(text string) bool {
	p, err := policy.Parse(access.Default, []byte(text))
	if err != nil || slices.ContainsFunc(p.Rules, func(r *policy.Rule) bool { return r.Capabilities != always[r.Path]|sometimes[r.Path] }) {
		return false
	}
	var unlimited strings.Builder
	for path, capabilities := range always {
		fmt.Fprintf(&unlimited, "path %q { capabilities = %s }\n", path, asJSON(capabilities.Words()))
	}
	usual, err := policy.Parse(access.Default, []byte(unlimited.String()))
	if err != nil {
		return false
	}
	covered, _ := policy.New([]*policy.Policy{p}, nil).Covers(usual, time.Now())
	return covered
}
