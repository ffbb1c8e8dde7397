package vaultimport

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/randpass"
)

// roles copies the roles and users of all auth methods, and what the methods need to know them.
func (i *importer) roles(ctx context.Context) error {
	for _, at := range slices.Sorted(maps.Keys(i.methods)) {
		if err := i.rolesOf(ctx, at, i.methods[at]); err != nil && !i.forbidden(at, err) {
			return err
		}
	}
	return nil
}

func (i *importer) rolesOf(ctx context.Context, at string, m *method) error {
	kind := methodKinds()[m.Type]
	if m.Type == "token" || m.Type == "ns_token" {
		kind.roles, m.factor = "roles", false // who makes a token has logged in before
	}
	if m.factor && m.Type != "userpass" {
		m.stays = "the source may require MFA for these logins, and that login enforcement is not imported"
	}
	if m.Type == "ldap" {
		return i.ldapMethod(ctx, at, m)
	}
	if kind.config && !m.compared {
		if _, err := i.config(ctx, at, &kind.engine); err != nil {
			return err
		}
	}
	if m.Type == "cert" && m.stays == "" {
		var err error
		if m.stays, err = i.revocations(ctx, at); err != nil {
			return err
		}
	}
	folder := at + "/" + kind.roles
	if m.stays != "" {
		names, err := i.from.list(ctx, folder)
		if len(names) > 0 {
			i.left(folder, "%s", m.stays)
		}
		return err
	}
	var issuer *conclavev1.JWTConfig
	if m.Type == "jwt" || m.Type == "oidc" {
		var err error
		if issuer, err = i.issuerOf(ctx, at); err != nil {
			return err
		}
	}
	var secrets atomic.Int64 // by which somebody logs in at the source, and which it does not show
	few := atOnce
	if m.Type == "userpass" { // a node computes few hashes of passwords at a time
		few = 1
	}
	err := i.all(ctx, folder, few, func(ctx context.Context, name string) error {
		path := folder + "/" + name
		if strings.Contains(name, "/") { // it would be something else here, such as the secret id of a role
			i.left(path, "a role name cannot contain a slash")
			return nil
		}
		data, err := i.from.read(ctx, path, "")
		if err != nil || data == nil {
			return err
		}
		t, own := thing{kind: "roles", path: path, within: kind.roles + "/" + name, of: &kind.engine, proven: m.imported}, 0
		if err := json.Unmarshal(data, &t.fields); err != nil {
			return err
		}
		switch m.Type {
		case "token", "ns_token":
			t.of, t.route = nil, tokenRoute
			if err := policy.CheckName(name); err != nil {
				i.left(path, "a token role name can contain only lowercase letters, digits and - _ . : @")
				return nil
			}
		case "jwt", "oidc":
			if issuer != nil && i.admitsOtherCustomers(issuer, t) {
				return nil
			}
		case "approle":
			own, err = i.appRole(ctx, &t)
		case "userpass":
			t.user(m.factor)
			own = 1
		}
		if err != nil {
			return err
		}
		became, err := i.adopt(ctx, t)
		lacking := became == made
		if err == nil && !lacking && own > 0 {
			lacking, err = i.lacksSecret(ctx, m.Type, path)
		}
		if lacking {
			secrets.Add(int64(own))
		}
		return err
	})
	switch n := secrets.Load(); {
	case i.Snapshot != nil:
	case n > 0 && m.Type == "userpass":
		i.left(folder, "passwords (%d) cannot be read: write new ones before these users log in, with `conclave write %s/NAME password`", n, advice.Quote(folder))
	case n > 0:
		i.left(folder, "secret IDs (%d) cannot be read: create new ones with `conclave write %s/NAME/secret-id`", n, advice.Quote(folder))
	}
	return err
}

// lacksSecret reports whether nobody has written a password or a secret id since a user or a role
// was copied.
func (i *importer) lacksSecret(ctx context.Context, method, path string) (bool, error) {
	if method == "userpass" {
		var user struct {
			Unset bool `json:"password_unset"`
		}
		_, _, err := i.find(ctx, path, &user)
		return user.Unset, err
	}
	data, err := i.have(ctx, path)
	if err != nil || data == nil {
		return false, err
	}
	var ids struct{ Keys []string }
	if data, err = i.to.Call(ctx, "list", path+"/secret-id", nil); err == nil {
		err = json.Unmarshal(data, &ids)
	}
	return len(ids.Keys) == 0, err
}

// tokenRoute takes token roles.
var tokenRoute = routeOf(new(conclavev1.TokenRole))

func routeOf(input proto.Message) *engine.Route {
	return &engine.Route{Verb: engine.Write, Input: func() proto.Message { return input.ProtoReflect().New().Interface() }}
}

// appRole adds the id of a role, by which services go on to log in, and counts its secret ids.
func (i *importer) appRole(ctx context.Context, t *thing) (secretIDs int, err error) {
	data, err := i.from.read(ctx, t.path+"/role-id", "")
	if err == nil && data != nil {
		err = json.Unmarshal(data, &t.hidden)
	}
	if err != nil {
		return 0, err
	}
	if t.form = appRoleForm; i.ledger != nil && t.hidden["role_id"] != nil {
		ours, err := i.ourFields(ctx, t.path+"/role-id")
		if err != nil && !refused(err) {
			return 0, err
		}
		t.otherHidden = !same(ours["role_id"], t.hidden["role_id"])
	}
	if i.Snapshot != nil {
		return 0, nil
	}
	ids, err := i.from.list(ctx, t.path+"/secret-id")
	return len(ids), err
}

func (i *importer) appRoleState(ctx context.Context, path string) (json.RawMessage, error) {
	role, err := i.settingsState(ctx, path)
	if role == nil {
		return nil, err
	}
	id, err := i.ourFields(ctx, path+"/role-id")
	return asJSON([]any{role, id["role_id"]}), err
}

// user gives a user a password that nobody knows.
func (t *thing) user(factor bool) {
	if factor || string(t.fields["totp_enabled"]) == "true" { // it stays behind like the password, and is set up anew before the next login
		t.fields["totp_required"] = json.RawMessage("true")
	}
	delete(t.fields, "totp_enabled")
	t.hidden = object{"password": json.RawMessage(`"` + randpass.New() + `"`), "password_unset": json.RawMessage("true")}
}

// keptSecret are the fields that say of another one only that it is set.
var keptSecret = map[string]string{"token_reviewer_jwt_set": "token_reviewer_jwt", "has_client_secret": "oidc_client_secret"}

// config copies the settings by which an auth method knows callers. It reports whether the cluster
// had the same.
func (i *importer) config(ctx context.Context, at string, e *engine.Engine) (same bool, err error) {
	path := at + "/config"
	ours, err := i.have(ctx, path)
	if err != nil {
		return false, err
	}
	data, err := i.from.read(ctx, path, "")
	if i.forbidden(path, err) {
		return false, nil
	}
	if err != nil || data == nil {
		return false, err
	}
	t := thing{kind: "settings", path: path, within: "config", of: e}
	if err := json.Unmarshal(data, &t.fields); err != nil {
		return false, err
	}
	if id := string(t.fields["oidc_client_id"]); id != "" && id != `""` {
		t.fields["has_client_secret"] = json.RawMessage("true")
	}
	var set object
	_ = json.Unmarshal(ours, &set) // nothing is no object
	for field, secret := range keptSecret {
		if string(t.fields[field]) == "true" && string(set[field]) != "true" && i.Snapshot == nil {
			i.left(path, "%s cannot be read: write it here", secret)
		}
		delete(t.fields, field)
	}
	if e.Type == "ldap" {
		dropIgnored(t.fields, new(conclavev1.LDAPAuthConfig))
	}
	if string(set["disable_binding"]) == "true" && !owned(i.ledger.get(path)) { // as keepBinding advises
		t.fields["disable_binding"] = set["disable_binding"]
	}
	became, err := i.adopt(ctx, t)
	if err == nil && chosenOf(t.fields)["binddn"] != nil {
		err = i.owePassword(ctx, path, became, unreadableBindpass)
	}
	return became == present || became == replaced, err
}

// revocations says why the roles of a method for certificates stay behind. The lists of those that
// are revoked cannot be read.
func (i *importer) revocations(ctx context.Context, at string) (string, error) {
	lists, err := i.from.list(ctx, at+"/crls")
	if err != nil {
		return "", err
	}
	for _, name := range lists {
		if ours, err := i.have(ctx, at+"/crls/"+name); err != nil || ours == nil {
			return "revoked certificates would be accepted: write the CRL " + called(name) + " to " + at + "/crls and run the import again", err
		}
	}
	return "", nil
}

// quotas copies the limits of requests.
func (i *importer) quotas(ctx context.Context) error {
	return i.all(ctx, "sys/quotas/rate-limit", atOnce, func(ctx context.Context, name string) error {
		path := "sys/quotas/rate-limit/" + name
		data, err := i.from.read(ctx, path, "")
		if err != nil || data == nil {
			return err
		}
		t := thing{kind: "quotas", path: path, route: quotaRoute}
		if err := json.Unmarshal(data, &t.fields); err != nil {
			return err
		}
		var at string
		if json.Unmarshal(t.fields["path"], &at) == nil {
			t.hidden = object{"path": t.fields["path"]}                     // HTTP returns it as written, and gRPC without the slash
			t.fields["path"], _ = json.Marshal(strings.TrimSuffix(at, "/")) // text always encodes
		}
		_, err = i.adopt(ctx, t)
		return err
	})
}

var quotaRoute = routeOf(new(conclavev1.RateLimitQuota))

// others names what has no place in the cluster, apart from mounts and auth methods.
func (i *importer) others(ctx context.Context) error {
	const folder = "identity/oidc/client"
	clients, err := i.from.list(ctx, folder)
	if err != nil && !i.forbidden(folder, err) {
		return err
	}
	if len(clients) > 0 {
		i.left(folder, "Conclave is not an OIDC provider")
	}
	names, err := i.from.list(ctx, "sys/namespaces")
	if err != nil {
		return ctx.Err() // a server without namespaces may answer anything here
	}
	for _, name := range names {
		i.left(name, "namespaces are imported one at a time: create this one here, and run the import with --from-namespace and --namespace")
	}
	return nil
}
