package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/core/iam/identity"
)

const entityFolder = "identity/entity/id"

// entity and group are what the source and the cluster have alike.
type entity struct {
	ID       string            `json:"id"`
	Name     string            `json:"name"`
	Metadata map[string]string `json:"metadata"`
	Policies []string          `json:"policies"`
	Disabled bool              `json:"disabled"`
	Aliases  []alias           `json:"aliases"`
	Groups   []string          `json:"direct_group_ids"`
}

type alias struct {
	Name     string            `json:"name"`
	Accessor string            `json:"mount_accessor"`
	Path     string            `json:"mount_path"`
	Type     string            `json:"mount_type"`
	Custom   map[string]string `json:"custom_metadata"`
}

type group struct {
	ID       string            `json:"id"`
	Name     string            `json:"name"`
	Type     string            `json:"type"`
	Metadata map[string]string `json:"metadata"`
	Policies []string          `json:"policies"`
	Entities []string          `json:"member_entity_ids"`
	Groups   []string          `json:"member_group_ids"`
	Alias    alias             `json:"alias"`
}

// readGroups remembers the groups of the source, of which policies speak as well.
func (i *importer) readGroups(ctx context.Context) error {
	return i.all(ctx, "identity/group/id", atOnce, func(ctx context.Context, id string) error {
		g := new(group)
		data, err := i.from.read(ctx, "identity/group/id/"+id, "")
		if err == nil && data != nil {
			err = json.Unmarshal(data, g)
		}
		if err != nil || g.Name == "" {
			return err
		}
		i.mu.Lock()
		defer i.mu.Unlock()
		i.groups[id] = g
		return nil
	})
}

// identities copies entities with their aliases, and then the groups that they belong to.
func (i *importer) identities(ctx context.Context) error {
	held := map[string]string{} // entities that belong to a group whose policies stay behind
	for _, id := range slices.Sorted(maps.Keys(i.groups)) {
		name, err := i.denialLost(ctx, i.groups[id])
		if err != nil {
			return err
		}
		if name = cmp.Or(i.absentOf(i.groups[id].Policies), name); name != "" {
			i.hold(held, id, name, map[string]bool{})
		}
	}
	err := i.all(ctx, entityFolder, atOnce, func(ctx context.Context, id string) error {
		theirs := new(entity)
		data, err := i.from.read(ctx, entityFolder+"/"+id, "")
		if err == nil && data != nil {
			err = json.Unmarshal(data, theirs)
		}
		if err != nil || theirs.Name == "" {
			return err
		}
		barred := ""
		if name := cmp.Or(i.absentOf(theirs.Policies), held[id]); name != "" {
			barred = fmt.Sprintf("it may lack the policy %s, which could contain deny rules; make sure that it has the policy", name)
		}
		return i.entity(ctx, theirs, barred)
	})
	if err != nil {
		return err
	}
	done := map[string]bool{}
	for _, id := range slices.Sorted(maps.Keys(i.groups)) {
		if err := i.group(ctx, id, done); err != nil {
			return err
		}
	}
	return nil
}

// hold notes who belongs to a group, also by way of others, and the policy that it lacks.
func (i *importer) hold(held map[string]string, group, policy string, seen map[string]bool) {
	g := i.groups[group]
	if g == nil || seen[group] {
		return
	}
	seen[group] = true
	for _, id := range g.Entities {
		held[id] = policy
	}
	for _, id := range g.Groups {
		i.hold(held, id, policy, seen)
	}
}

// denialLost names a policy that denies something to a group of the source, and perhaps not to its
// members here: the cluster cannot have the group, or has one that is left as it is.
func (i *importer) denialLost(ctx context.Context, theirs *group) (string, error) {
	n := slices.IndexFunc(theirs.Policies, func(name string) bool { return i.denies[name] })
	if n < 0 {
		return "", nil
	}
	lost := theirs.Policies[n]
	if identity.CheckNamed(theirs.Name, theirs.Metadata, theirs.Policies) != nil {
		return lost, nil
	}
	names := []map[string]any{{"name": theirs.Name}}
	external := theirs.Type == "external"
	if external && i.strangers[theirs.Alias.Accessor] != "" {
		return lost, nil
	}
	if external {
		names = append(names, map[string]any{"alias_name": theirs.Alias.Name, "alias_mount_accessor": i.accessors[theirs.Alias.Accessor]})
	}
	for _, by := range names {
		ours := new(group)
		found, err := i.lookUp(ctx, "group", by, ours)
		if err != nil {
			return "", err
		}
		if found && !(external && ours.Name == theirs.Name && equal(ours.Policies, theirs.Policies)) {
			return lost, nil
		}
	}
	return "", nil
}

// identity makes an entity or a group, and takes over its new id. In a dry run it keeps the old
// one.
func (i *importer) identity(ctx context.Context, kind, path string, id *string, input map[string]any) (made bool, err error) {
	answer, made, err := i.write(ctx, path, input)
	if err != nil || !made {
		return false, err
	}
	i.copied(kind, 1)
	if i.DryRun {
		return true, nil
	}
	var created struct{ ID string }
	err = json.Unmarshal(answer, &created)
	*id = created.ID
	return err == nil, err
}

// equal compares lists whose order means nothing.
func equal(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// group copies a group after those that belong to it.
func (i *importer) group(ctx context.Context, id string, done map[string]bool) error {
	theirs := i.groups[id]
	if theirs == nil || done[id] {
		return nil
	}
	done[id] = true
	for _, member := range theirs.Groups {
		if err := i.group(ctx, member, done); err != nil {
			return err
		}
	}
	path, ours := "identity/group/name/"+theirs.Name, new(group)
	external, alias := theirs.Type == "external", theirs.Alias
	if reason := i.strangers[alias.Accessor]; external && reason != "" {
		i.left(path, "%s", reason)
		return nil
	}
	alias.Accessor = i.accessors[alias.Accessor]
	if external && alias.Accessor == "" {
		i.left(path, "its members come from an auth method that is not imported")
		return nil
	}
	var entities, groups []string
	if !external {
		entities, groups = translate(theirs.Entities, i.entities), translate(theirs.Groups, i.groupIDs)
	}
	found, ok, err := i.find(ctx, path, ours)
	if err != nil || !ok {
		return err
	}
	if name := i.absentOf(theirs.Policies); name != "" && (!found || external && ours.Alias.Accessor == "") {
		i.left(path, lacking, name)
		return nil
	}
	switch {
	case !found:
		ours.ID = id
		made, err := i.identity(ctx, "groups", "identity/group", &ours.ID, map[string]any{
			"name": theirs.Name, "type": theirs.Type, "metadata": theirs.Metadata, "policies": theirs.Policies,
			"member_entity_ids": entities, "member_group_ids": groups,
		})
		if err != nil || !made {
			return err
		}
	case ours.Type != theirs.Type || !maps.Equal(ours.Metadata, theirs.Metadata) || !equal(ours.Policies, theirs.Policies),
		!external && (!equal(ours.Entities, entities) || !equal(ours.Groups, groups)),
		external && ours.Alias.Accessor != "" && !alias.is(ours.Alias):
		i.left(path, differs)
		return nil
	default:
		i.present("groups", 1)
	}
	i.groupIDs[id] = ours.ID
	if external && ours.Alias.Accessor == "" {
		_, _, err = i.write(ctx, "identity/group-alias", map[string]any{
			"name": alias.Name, "canonical_id": ours.ID, "mount_accessor": alias.Accessor,
		})
	}
	return err
}

// translate turns ids of the source into those of the cluster, without those that stay behind.
func translate(theirs []string, ids map[string]string) (ours []string) {
	for _, id := range theirs {
		if ids[id] != "" {
			ours = append(ours, ids[id])
		}
	}
	return ours
}
