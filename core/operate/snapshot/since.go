package snapshot

import (
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A snapshot knows nothing of what has changed after it. The audit logs of its cluster do: whoever
// was shut out since stays out, and the rest is named for the operator who confirms.

const (
	restoredAsSaved = "changed after the snapshot and is restored to its earlier state"
	notRestored     = "changed after the snapshot and is not restored"
)

// since disables the entities and removes the roles and users that were changed since.
func (b *restoration) since(ctx context.Context) error {
	if len(b.request.Changes) == 0 {
		b.out.Notes = append(b.out.Notes, "access that was revoked after the snapshot is valid again: revoke it before you confirm, or restore into a new cluster with --audit")
	}
	for _, c := range b.request.Changes {
		if slices.ContainsFunc(b.out.SealedNamespaces, func(sealed string) bool { return within(c.Namespace, sealed) }) {
			continue // see noteSealed
		}
		note, err := b.undo(ctx, c)
		if err != nil {
			return err
		}
		if note == "" {
			continue
		}
		if c.Namespace != "" {
			note = c.Namespace + "/" + note
		}
		if !slices.Contains(b.out.Notes, note) {
			b.out.Notes = append(b.out.Notes, note)
		}
	}
	return nil
}

// undo takes back what the snapshot says of something that was changed after it, and tells of it.
// It tells nothing if the snapshot has nothing of it.
func (b *restoration) undo(ctx context.Context, c *conclavev1.SnapshotChange) (note string, err error) {
	kind, rest, _ := strings.Cut(c.Path, "/")
	switch {
	case c.Restriction != "":
		return b.reapply(ctx, c)
	case kind == "identity" && strings.HasPrefix(rest, "entity"):
		return b.disable(ctx, c, strings.Split(rest, "/"))
	case kind == "identity" && strings.HasPrefix(rest, "group"):
		return c.Path + " changed after the snapshot: review its members", nil
	case kind == "identity" && strings.HasPrefix(rest, "mfa/"):
		return b.undoMFA(ctx, c)
	case kind == "identity" && strings.HasPrefix(rest, "oidc/") && rest != "oidc/introspect":
		return b.undoIdentityTokens(ctx, c)
	case kind == "auth":
		return b.remove(ctx, c)
	case strings.HasPrefix(c.Path, "sys/auth/") && engine.Verb(c.Verb) == engine.Delete:
		return b.try(ctx, c, c.Path, "was disabled after the snapshot and is disabled again")
	}
	switch route := b.routeOf(c); {
	case route == nil && kind != "sys", route != nil && !route.Impact.Access.CanWithdraw():
		return "", nil
	case route == nil, route.RootNamespace, route.Impact.Access == impact.Withdraws && route.Verb != engine.Delete:
		return c.Path + " was used after the snapshot: check whether it withdrew access that is valid again", nil
	}
	return c.Path + " " + restoredAsSaved, nil
}

// routeOf returns the route of a change, or nil if the restored cluster has none.
func (b *restoration) routeOf(c *conclavev1.SnapshotChange) *engine.Route {
	v, err := b.at(c.Namespace)
	if err != nil {
		return nil
	}
	t, _ := b.Mounts.Resolve(v, engine.Verb(c.Verb), c.Path, func(*engine.Route) bool { return true })
	return t.Route
}

// disable disables the entities that a change is about.
func (b *restoration) disable(ctx context.Context, c *conclavev1.SnapshotChange, path []string) (string, error) {
	if c.Path == "identity/entity/merge" {
		return c.Path + " was used after the snapshot: review the entities, which are restored to their earlier state", nil
	}
	named := c.Named
	if path[0] == "entity" && len(path) > 2 {
		named = append([]string{strings.Join(path[2:], "/")}, named...)
	}
	var found []string
	for _, name := range named {
		for _, by := range []string{"identity/entity/id/", "identity/entity/name/"} {
			at := by + name
			if there, err := b.has(ctx, c, at); err != nil {
				return "", err
			} else if !there {
				continue
			}
			if err := b.request.Do(ctx, c.Namespace, engine.Write, at, &conclavev1.CallRequest{Input: []byte(`{"disabled": true}`)}, nil); err != nil {
				return "", err
			}
			found = append(found, name)
		}
	}
	switch {
	case len(named) == 0: // audit records have no lists
		return c.Path + " was used after the snapshot: review the entities", nil
	case len(found) == 0: // made since
		return "", nil
	}
	return "the entity " + strings.Join(access.Sorted(found), ", ") + " changed after the snapshot and is disabled: enable it with 'conclave write identity/entity/id/ID disabled=false'", nil
}

// remove removes the role or user of an auth method that a change is about.
func (b *restoration) remove(ctx context.Context, c *conclavev1.SnapshotChange) (string, error) {
	v, err := b.at(c.Namespace)
	if fault.Is(err, fault.NotFound) { // it has stayed behind, or was made since
		return "", nil
	}
	if err != nil {
		return "", err
	}
	m, rest := b.Mounts.Of(v, c.Path)
	if m == nil {
		return "", nil
	}
	t, _ := b.Mounts.Resolve(v, engine.Verb(c.Verb), c.Path, func(*engine.Route) bool { return true })
	parts := strings.Split(rest, "/")
	switch {
	case t.Route != nil && t.Route.Anonymous, // a login
		m.BuiltIn && parts[0] != "roles", // tokens, which have ended
		len(parts) > 2 && slices.Contains([]string{"secret-id", "custom-secret-id", "secret-id-accessor"}, parts[2]): // as these have
		return "", nil
	case len(parts) > 1 && parts[0] == "config" && engine.Verb(c.Verb) == engine.Delete:
		return b.try(ctx, c, c.Path, notRestored)
	case len(parts) < 2, parts[0] == "config":
		return c.Path + " " + restoredAsSaved, nil
	}
	return b.try(ctx, c, strings.TrimSuffix(c.Path, rest)+parts[0]+"/"+parts[1], notRestored)
}

// try deletes what is at a path.
func (b *restoration) try(ctx context.Context, c *conclavev1.SnapshotChange, path, done string) (string, error) {
	if there, err := b.has(ctx, c, path); err != nil || !there {
		return "", err
	}
	err := b.request.Do(ctx, c.Namespace, engine.Delete, path, new(conclavev1.CallRequest), nil)
	if fault.Is(err, fault.NotFound) || fault.Is(err, fault.Unimplemented) {
		return path + " " + restoredAsSaved, nil
	}
	return path + " " + done, err
}

// has reports whether the snapshot has brought something to a path. What it has not was made since.
func (b *restoration) has(ctx context.Context, c *conclavev1.SnapshotChange, path string) (bool, error) {
	if engine.CheckPath(path) != nil {
		return false, nil
	}
	err := b.request.Do(ctx, c.Namespace, engine.Read, path, new(conclavev1.CallRequest), nil)
	switch fault.KindOf(err) {
	case fault.NotFound, fault.Invalid:
		return false, nil
	case fault.Unimplemented: // nobody can read it
		return true, nil
	}
	return err == nil, err
}
