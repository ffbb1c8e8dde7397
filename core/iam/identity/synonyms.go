package identity

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// withSynonyms makes a policy's restrictions for an entity or group apply however a request names
// it: by ID or name, in the path or the input.
func (s *Store) withSynonyms(routes []engine.Route) []engine.Route {
	for i, r := range routes {
		switch r.Pattern {
		case "entity", "entity/id/*", "entity/name/*", "entity/merge", "entity/batch-delete", "lookup/entity":
			routes[i].Synonyms = s.entitySynonyms
		case "group", "group/id/*", "group/name/*", "lookup/group":
			routes[i].Synonyms = s.groupSynonyms
		}
	}
	return routes
}

// reference returns how a request names an entity or group, and what it does to that.
func reference(call *engine.Call, input proto.Message) (*conclavev1.IdentityLookupRequest, engine.Verb) {
	switch {
	case strings.HasSuffix(call.Route.Pattern, "/id/*"):
		return &conclavev1.IdentityLookupRequest{Id: call.Path}, call.Route.Verb
	case strings.HasSuffix(call.Route.Pattern, "/name/*"):
		return &conclavev1.IdentityLookupRequest{Name: call.Path}, call.Route.Verb
	}
	switch in := input.(type) {
	case *conclavev1.IdentityLookupRequest:
		return cmp.Or(in, new(conclavev1.IdentityLookupRequest)), engine.Read
	case *conclavev1.WriteEntityRequest:
		return &conclavev1.IdentityLookupRequest{Id: in.GetId(), Name: in.GetName()}, engine.Write
	case *conclavev1.WriteGroupRequest:
		return &conclavev1.IdentityLookupRequest{Id: in.GetId(), Name: in.GetName()}, engine.Write
	case *conclavev1.MergeEntitiesRequest:
		return &conclavev1.IdentityLookupRequest{Id: in.GetToEntityId()}, engine.Write
	}
	return new(conclavev1.IdentityLookupRequest), call.Route.Verb
}

// synonymsOf returns the paths of an entity or group. One that does not exist yet has only a name.
func synonymsOf(verb engine.Verb, kind, id, name string) (all []engine.Synonym) {
	if name != "" {
		all = append(all, engine.Synonym{Verb: verb, Path: kind + "/name/" + name})
	}
	if id != "" {
		all = append(all, engine.Synonym{Verb: verb, Path: kind + "/id/" + id})
	}
	return all
}

func (s *Store) entitySynonyms(call *engine.Call, input proto.Message) ([]engine.Synonym, error) {
	tx := state.Whole(call.Tx)
	named, verb := reference(call, input)
	id, err := s.lookedUpEntity(tx, named)
	if err != nil && err != errNoSelector {
		return nil, err
	}
	all, err := entityPaths(tx, verb, id, named.Name)
	var deleted []string
	switch in := input.(type) {
	case *conclavev1.BatchDeleteEntitiesRequest:
		deleted = in.GetEntityIds()
	case *conclavev1.MergeEntitiesRequest:
		deleted = in.GetFromEntityIds()
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(deleted))) {
		paths, failed := entityPaths(tx, engine.Delete, id, "")
		all, err = append(all, paths...), cmp.Or(err, failed)
	}
	return all, err
}

func entityPaths(tx *state.Tx, verb engine.Verb, id, newName string) ([]engine.Synonym, error) {
	if id == "" {
		return synonymsOf(verb, "entity", "", newName), nil
	}
	id, record, err := entity(tx, id)
	return synonymsOf(verb, "entity", id, record.GetName()), err
}

func (s *Store) groupSynonyms(call *engine.Call, input proto.Message) ([]engine.Synonym, error) {
	v := state.Whole(call.Tx).View
	table, err := s.Groups(v)
	if err != nil {
		return nil, err
	}
	named, verb := reference(call, input)
	if g := s.lookedUpGroup(v, table, named); g != nil {
		return synonymsOf(verb, "group", g.id, g.Name), nil
	}
	return synonymsOf(verb, "group", "", named.Name), nil
}
