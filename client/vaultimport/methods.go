package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/auth/aws"
	"github.com/conclave-secrets/conclave/auth/cert"
	"github.com/conclave-secrets/conclave/auth/jwt"
	"github.com/conclave-secrets/conclave/auth/kubernetes"
	"github.com/conclave-secrets/conclave/auth/ldap"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// methodKind is an auth method that the cluster has as well.
type methodKind struct {
	engine engine.Engine
	config bool
	// roles is the folder of roles or users.
	roles string
}

var methodKinds = sync.OnceValue(func() map[string]methodKind {
	return map[string]methodKind{
		"approle":    {approle.Engine(), false, "role"},
		"aws":        {aws.Engine(), false, "role"},
		"cert":       {cert.Engine(), true, "certs"},
		"jwt":        {jwt.Engine(), true, "role"},
		"kubernetes": {kubernetes.Engine(), true, "role"},
		"ldap":       {ldap.Engine(), true, ""},
		"oidc":       {jwt.OIDC(), true, "role"},
		"userpass":   {userpass.Engine(), false, "users"},
	}
})

// method is one of sys/auth.
type method struct {
	Type        string `json:"type"`
	Description string `json:"description"`
	Accessor    string `json:"accessor"`
	Local       bool   `json:"local"`
	SealWrap    bool   `json:"seal_wrap"`
	Config      struct {
		ownSettings
		ImportedFrom string `json:"imported_from"`
	} `json:"config"`

	// stays says why roles stay behind, factor that users need a second one, and compared that the
	// cluster has settings of whom it trusts, which were looked at.
	stays            string
	factor, compared bool
	// imported says that an earlier import from this source enabled it.
	imported bool
}

// usualLease is how long tokens live at most, here and there, unless somebody says otherwise.
const usualLease = 32 * 24 * 3600

// authMethods copies auth methods with their settings. Their roles come later.
func (i *importer) authMethods(ctx context.Context) error {
	var theirs map[string]*method
	if err := i.ourMethods(ctx); err != nil {
		return err
	}
	data, err := i.from.read(ctx, "sys/auth", "")
	if i.forbidden("sys/auth", err) {
		return nil
	}
	if err == nil && data != nil {
		err = json.Unmarshal(data, &theirs)
	}
	if err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(theirs)) {
		m, at := theirs[path], "auth/"+strings.TrimSuffix(path, "/")
		if m == nil {
			continue
		}
		if err := i.authMethod(ctx, at, m, i.here); err != nil && !i.forbidden(at, err) {
			return err
		}
	}
	if err := i.ourMethods(ctx); err != nil { // now with the new ones
		return err
	}
	for at, m := range i.methods {
		if m.Accessor == "" {
			continue
		}
		i.accessors[m.Accessor] = m.Accessor // stands for the one that a dry run does not make
		if there := i.here[strings.TrimPrefix(at, "auth/")+"/"]; there != nil {
			i.accessors[m.Accessor] = there.Accessor
		}
	}
	return nil
}

func (i *importer) ourMethods(ctx context.Context) error {
	data, err := i.to.Call(ctx, "read", "sys/auth", nil)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, &i.here)
}

func (i *importer) authMethod(ctx context.Context, at string, m *method, ours map[string]*method) error {
	there := ours[strings.TrimPrefix(at, "auth/")+"/"]
	_, known := methodKinds()[m.Type]
	switch {
	case m.Type == "token" || m.Type == "ns_token": // every server has it
	case !known:
		i.left(at, "auth methods of type %.64q are not supported yet", m.Type)
		return nil
	case there != nil && there.Type != m.Type:
		i.left(at, "the cluster has a different auth method at this path")
		return nil
	}
	// These are the settings in effect: what a method does not say itself can be a setting of the
	// whole server.
	data, err := i.from.read(ctx, "sys/mounts/"+at+"/tune", "")
	if err != nil {
		return err
	}
	if data == nil && there == nil {
		i.left(at, "the source does not return its settings")
		return nil
	}
	config := chosen(data)
	if limits := i.keepKnown(at, new(conclavev1.AuthMethodConfig), config); len(limits) > 0 {
		i.left(at, wider, strings.Join(limits, ", "))
		return nil
	}
	var tuned object
	if there != nil {
		if data, err = i.have(ctx, "sys/mounts/"+at+"/tune"); err != nil {
			return err
		}
		tuned = chosen(data)
	} else if above := overlap(at, ours); above != "" {
		i.left(at, "its path overlaps the cluster's auth method %s", above)
		return nil
	}
	it := i.mountItem(at, m.Accessor, map[string]any{"type": m.Type, "description": m.Description, "local": m.Local, "seal_wrap": m.SealWrap}, config, tuned, m.Config.ownSettings)
	if at == "auth/token" {
		it.form, it.builtIn = tokenMethodForm, i.newCluster && len(tuned) == 0
	}
	m.imported = there != nil && m.Accessor != "" && there.Config.ImportedFrom == m.Accessor
	it.proven = m.imported
	longer := i.longerTTL(at, config, tuned)
	if at == "auth/token" && longer != "" { // it needs no role, so skipping its roles is not enough
		it.conflict = "the cluster keeps its own settings, so after a cut-over, " + longer
	}
	became, err := i.reconcile(ctx, it)
	if became != behind || there != nil {
		i.methods[at] = m
	}
	if became == behind {
		m.stays = longer
	}
	if err == nil && m.Type == "cert" && i.methods[at] != nil {
		return i.keepBinding(ctx, at, became == made)
	}
	return err
}

// longerTTL says what to do if the cluster's method gives longer TTLs, or returns "".
func (i *importer) longerTTL(at string, theirs, ours object) string {
	const longer = "tokens would have a longer TTL than at the source: "
	if !slices.ContainsFunc(ttlNames, func(name string) bool { return seconds(theirs[name]) < seconds(ours[name]) }) {
		return ""
	}
	usual := "system" // a number above the maximum is rejected
	if ttl := theirs["default_lease_ttl"]; ttl != nil {
		usual = string(ttl)
	}
	return fmt.Sprintf(longer+"run `conclave write sys/%s/tune default_lease_ttl=%s max_lease_ttl=%d` and import again", advice.Quote(at), advice.Quote(usual), seconds(theirs["max_lease_ttl"]))
}

// matchAccessors finds the auth methods of earlier imports, for the role templates of a run that
// imports only mounts. Such a run needs no permission to read auth methods.
func (i *importer) matchAccessors(ctx context.Context) error {
	if err := i.ourMethods(ctx); err != nil && !errors.Is(err, client.ErrDenied) {
		return err
	}
	for _, m := range i.here {
		if m.Config.ImportedFrom != "" {
			i.accessors[m.Config.ImportedFrom] = m.Accessor
		}
	}
	return nil
}

// overlap names an auth method that leaves no place for another.
func overlap(at string, ours map[string]*method) string {
	path := strings.TrimPrefix(at, "auth/") + "/"
	for _, other := range slices.Sorted(maps.Keys(ours)) {
		if strings.HasPrefix(path, other) || strings.HasPrefix(other, path) {
			return other
		}
	}
	return ""
}

// chosen are the settings of a mount that are not the usual ones.
func chosen(data json.RawMessage) object {
	var all object
	_ = json.Unmarshal(data, &all) // what is no object has no settings
	for _, name := range ttlNames {
		if system := all["system_"+name]; system != nil && string(all[name]) == "0" {
			all[name] = system
		}
		delete(all, "system_"+name)
	}
	if most := seconds(all["max_lease_ttl"]); seconds(all["default_lease_ttl"]) > most && seconds(all["default_lease_ttl"]) != usualLease {
		all["default_lease_ttl"] = fmt.Append(nil, most) // a greater one is refused
	}
	maps.DeleteFunc(all, func(name string, value json.RawMessage) bool {
		isTime := name == "default_lease_ttl" || name == "max_lease_ttl"
		return slices.Contains([]string{"description", "options", "imported_from"}, name) || isTime && seconds(value) == usualLease ||
			slices.Contains([]string{"null", "0", "false", `""`, "[]", "{}", `"default-service"`, `"hidden"`}, string(value))
	})
	if all == nil {
		return object{}
	}
	return all
}

func seconds(value json.RawMessage) (n int64) {
	_ = json.Unmarshal(value, &n) // what is no number is not set
	return cmp.Or(n, usualLease)
}

// keepKnown removes the settings that the cluster does not have, and returns the names of those
// that could be limits.
func (i *importer) keepKnown(path string, config proto.Message, settings object) (limits []string) {
	fields := config.ProtoReflect().Descriptor().Fields()
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		one := object{name: settings[name]}
		switch {
		case fields.ByName(protoreflect.Name(name)) != nil, lockout[name]:
			continue
		case engine.CheckKnown(config, one) != nil:
			limits = append(limits, called(name))
		default:
			i.left(path, lesser, called(name))
		}
		delete(settings, name)
	}
	return limits
}

// lockout are the settings by which Vault shows who is locked out.
var lockout = map[string]bool{
	"user_lockout_threshold": true, "user_lockout_duration": true, "user_lockout_counter_reset_duration": true, "user_lockout_disable": true,
}

func differences(a, b object) (names []string) {
	all := object{}
	maps.Copy(all, a)
	maps.Copy(all, b)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !same(a[name], b[name]) {
			names = append(names, called(name))
		}
	}
	return names
}
