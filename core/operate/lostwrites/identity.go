package lostwrites

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const entityByID = "identity/entity/id/"

func (c *change) inIdentity(ctx context.Context) (string, error) {
	switch action := strings.TrimPrefix(c.rest, "mfa/method/totp/"); {
	case c.rest == "entity/merge":
	case strings.HasPrefix(c.rest, "entity"):
		return c.disableEntities(ctx)
	case action == "generate", action == "admin-generate":
		return "MFA enrollments at " + c.Path + " were lost: those users must enroll again", nil
	case action == "admin-destroy": // repeating it would let anybody with the password enroll
		note, err := c.disableEntities(ctx)
		if note != "" {
			note += "; first repeat " + c.Path + ", because the destroyed MFA secret is valid again"
		}
		return note, err
	case strings.HasPrefix(c.rest, "oidc/role/"):
		return c.remove(ctx, c.Path)
	case strings.HasPrefix(c.rest, "oidc/") && c.route.Impact.Access == impact.Withdraws:
		return c.replaceSigningKey(ctx)
	}
	return c.name(), nil
}

// disableEntities disables the entities that a change is about.
func (c *change) disableEntities(ctx context.Context) (string, error) {
	var queries []map[string]any
	named := c.Named
	if parts := strings.SplitN(c.rest, "/", 3); parts[0] == "entity" && len(parts) == 3 {
		named = append([]string{parts[2]}, named...)
	}
	for _, name := range named {
		queries = append(queries, map[string]any{"id": name}, map[string]any{"name": name})
	}
	var notes []string
	if c.Fields["alias_name"] != "" {
		created, err := c.reserveAlias(ctx)
		if err != nil {
			return "", err
		}
		if queries = append(queries, c.aliasQuery()); created != nil {
			notes = append(notes, disabledNote(created))
		}
	}
	for _, query := range queries {
		e, err := c.lookUp(ctx, query)
		switch {
		case err != nil:
			return "", err
		case e == nil || e.Disabled:
			continue
		case c.Caller.Entity != nil && c.Caller.Entity.ID == e.Id && c.Fields["disabled"] != "true": // the operator must be able to finish
			notes = append(notes, c.name())
			continue
		}
		if _, err := c.send(ctx, engine.Write, entityByID+e.Id, map[string]any{"disabled": true}); err != nil {
			return "", err
		}
		notes = append(notes, disabledNote(e))
	}
	if len(queries) == 0 || strings.HasPrefix(c.rest, "entity-alias/") { // the log lacks the alias's former entity
		notes = append(notes, c.name())
	}
	return strings.Join(access.Sorted(notes), "; "), nil
}

func disabledNote(e *conclavev1.Entity) string {
	name := e.Name
	if len(e.Aliases) > 0 {
		name += " (" + e.Aliases[0].Name + ")"
	}
	return "the entity " + name + " is disabled, because a lost write disabled or changed it: 'conclave write " + advice.Quote(entityByID+e.Id) + " disabled=false' enables it"
}

func (c *change) aliasQuery() map[string]any {
	return map[string]any{"alias_name": c.Fields["alias_name"], "alias_mount_accessor": c.Fields["alias_mount_accessor"]}
}

// lookUp returns nil if there is no such entity.
func (c *change) lookUp(ctx context.Context, query map[string]any) (*conclavev1.Entity, error) {
	out, err := c.send(ctx, engine.Write, "identity/lookup/entity", query)
	if kind := fault.KindOf(err); kind == fault.NotFound || kind == fault.Invalid {
		return nil, nil
	}
	e, _ := out.(*conclavev1.Entity)
	return e, err
}

// reserveAlias creates a disabled entity for a user whose first login was lost too. The next login
// would otherwise create an enabled one.
func (c *change) reserveAlias(ctx context.Context) (created *conclavev1.Entity, err error) {
	name, accessor := c.Fields["alias_name"], c.Fields["alias_mount_accessor"]
	if e, err := c.lookUp(ctx, c.aliasQuery()); e != nil || err != nil {
		return nil, err
	}
	var method *mount.Mount
	if err := domain.Read(c.Host, func(*state.View) error { _, method = c.Mounts.ByAccessor(c.view, accessor); return nil }); method == nil {
		return nil, err
	}
	entity := "disabled-" + digestOf(c.SnapshotChange)[:12]
	if _, err := c.send(ctx, engine.Write, "identity/entity/name/"+entity, map[string]any{"disabled": true}); err != nil {
		return nil, err
	}
	if created, err = c.lookUp(ctx, map[string]any{"name": entity}); err != nil {
		return nil, err
	}
	if _, err := c.send(ctx, engine.Write, "identity/entity-alias", map[string]any{"name": name, "mount_accessor": accessor, "canonical_id": created.GetId()}); err != nil {
		return nil, err
	}
	return c.lookUp(ctx, c.aliasQuery())
}

// replaceSigningKey withdraws a key that was manually rotated or deleted, which may have leaked.
func (c *change) replaceSigningKey(ctx context.Context) (string, error) {
	key := c.Path
	if c.route.Verb != engine.Delete {
		key = strings.TrimSuffix(key, "/rotate")
	}
	if exists, err := c.exists(ctx, key); !exists {
		return "", err
	}
	_, err := c.send(ctx, engine.Write, key+"/rotate", map[string]any{"verification_ttl": 0})
	return key + " was rotated or deleted by a lost write, so its versions are replaced: verifiers must reload the key set", err
}
