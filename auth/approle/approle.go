// Package approle is the auth method for services that are given a credential by whoever starts
// them: the id of a role, which is no secret, and a secret id, which is made for one use and can be
// bound to time, number of uses and networks.
//
// A secret id lies under its hash below the edition of its role, so nothing can use or destroy that
// of another role, and a role that is made anew has none. What has expired counts for nothing from
// that moment, whether or not its record is still there.
package approle

import (
	"context"
	"crypto/rand"
	"fmt"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Engine returns the method.
func Engine() engine.Engine {
	login := engine.Handle(engine.Write, "login", "log in with a role ID and a secret ID", login).LoggingIn().Affecting(impact.Probe).
		Disclosing("Compares a role ID and secret ID at login. Requires no token.")
	login.Anonymous, login.Account = true, account
	role := engine.Handle(engine.Write, "role/+", "create or update a role", writeRole)
	role.Exists = roles.Exists
	return engine.Engine{
		Type: "approle", Summary: "authenticates services with a role ID and a secret ID",
		Tidy:     garbage,
		Importer: &engine.Importer{Put: importSecretID},
		Records:  append(engine.Declare(engine.RestoreWithCluster, rolePrefix+"*", idPrefix+"*"), engine.Declare(engine.RestoreNever, secretPrefix+"*", accessorPrefix+"*")...),
		Routes: engine.Administering(impact.Either, append(propertyRoutes(), []engine.Route{
			login,
			roles.Routes().List,
			engine.Handle(engine.Read, "role/+", "read a role", readRole).Shaped(engine.Changed(roleForm, roleSchema)),
			role,
			engine.Handle(engine.Delete, "role/+", "delete a role and its secret IDs", deleteRole).WithAccess(impact.Withdraws),
			engine.Handle(engine.Read, "role/+/role-id", "read the role ID", readRoleID).Affecting(impact.Reveal).
				Disclosing("Returns an AppRole role ID."),
			engine.Handle(engine.Write, "role/+/role-id", "update the role ID", writeRoleID).Accepts(schema.Just("role_id")),
			engine.Handle(engine.Write, "role/+/secret-id", "generate a secret ID", makeSecretID).Accepts(schema.Omitting("secret_id")).WithAccess(impact.Grants),
			engine.Handle(engine.Write, "role/+/custom-secret-id", "register a custom secret ID", storeSecretID).Accepts(customSecretIDInput).WithAccess(impact.Grants),
			engine.Handle(engine.List, "role/+/secret-id", "list secret ID accessors", listSecretIDs),
			engine.Handle(engine.Write, "tidy/secret-id", "do nothing: expired entries are removed automatically", tidy).WithAccess(impact.Neutral),
			engine.Handle(engine.Write, "role/+/secret-id/lookup", "look up a secret ID", lookup(bySecretID)).Shaped(engine.Changed(secretIDForm, secretIDSchema)).Accepts(schema.Just("secret_id")).InVault(engine.Vault{Missing: engine.Empty}).
				Affecting(impact.Probe).WithAccess(impact.Neutral).
				Disclosing("Compares a secret ID with those of a role."),
			engine.Handle(engine.Write, "role/+/secret-id/destroy", "destroy a secret ID", destroy(bySecretID)).Accepts(schema.Just("secret_id")).
				InVault(repeatable("role/*/secret-id/destroy")).Affecting(impact.Probe).WithAccess(impact.Withdraws).
				Disclosing("Compares a secret ID with those of a role."),
			engine.Handle(engine.Write, "role/+/secret-id-accessor/lookup", "look up a secret ID by its accessor", lookup(byAccessor)).Accepts(schema.Just("secret_id_accessor")).
				WithAccess(impact.Neutral),
			engine.Handle(engine.Write, "role/+/secret-id-accessor/destroy", "destroy a secret ID by its accessor", destroy(byAccessor)).Accepts(schema.Just("secret_id_accessor")).
				InVault(repeatable("role/*/secret-id-accessor/destroy")).Withdrawing("secret_id_accessor"),
		}...)...),
		Auth: engine.Auth{
			Roles: &engine.Roles{
				Prefix: rolePrefix, AnyCase: true, Metadata: roleName, Proofs: secretIDsOf, EndProof: endSecretID, Detach: auth.DetachOf(termsIn),
				Alias: aliasOf, OwnsAlias: true, Creators: creatorsOf, Credentials: []string{"/secret-id", "/custom-secret-id", "/bind-secret-id"},
			},
			Terms: auth.TermsOf(termsIn),
		},
	}
}

// repeatable is for ending a secret id, which may have ended before. Vault takes DELETE for it,
// too.
func repeatable(pattern string) engine.Vault {
	return engine.Vault{Missing: engine.Empty, Also: []engine.Spelling{{Verb: engine.Delete, Pattern: pattern}}}
}

// roleForm leaves the id to its own path, as a policy may. Secret ids are never local to a node.
func roleForm(fields map[string]any) {
	auth.Usual(fields)
	if _, whole := fields["role_id"]; whole {
		delete(fields, "role_id")
		fields["local_secret_ids"] = false
	}
}

// secretIDForm has the times that Vault's answers always have; the first moment of all stands for
// never.
func secretIDForm(fields map[string]any) {
	fields["last_updated_time"] = fields["creation_time"]
	if fields["expiration_time"] == nil {
		fields["expiration_time"] = "0001-01-01T00:00:00Z"
	}
}

// newID asks for a random id of the form that Vault's have (RFC 9562, version 4), 122 bits.
func newID(ctx context.Context, call *engine.Call, what string) (string, error) {
	return engine.Ask(ctx, call, what, func(context.Context) (string, error) {
		var b [16]byte
		_, _ = rand.Read(b[:])
		b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
		return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:]), nil
	})
}

var random = lazyregexp.New(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// account counts failures with secret ids that somebody chose. Nobody guesses a random one, and to
// lock the role out for it would let everyone who knows the role's id, which is no secret, keep the
// service out.
func account(_ *engine.Call, input proto.Message) string {
	in, ok := input.(*conclavev1.AppRoleLoginRequest)
	if !ok || in.SecretId == "" || random.MatchString(in.SecretId) {
		return ""
	}
	return in.RoleId
}

func termsIn(r *peerv1.AppRoleRecord) auth.Terms { return r.Role }

func aliasOf(tx engine.Tx, role string) (string, error) {
	r, _, err := engine.Load(tx, role, new(peerv1.AppRoleRecord))
	return r.GetRole().GetRoleId(), err
}
