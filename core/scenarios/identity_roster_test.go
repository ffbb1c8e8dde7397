package scenarios_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// describeGroups has what a store's table says about some groups, names and entities.
func describeGroups(s *scenario.Stage, store *identity.Store, v *state.View, groups, entities []string) string {
	table, err := store.Groups(v)
	if err != nil {
		s.Fatal(err)
	}
	text := fmt.Sprintln(table.External())
	for _, id := range groups {
		if g := table.Group(id); g != nil {
			text += fmt.Sprintln(g.Name, g.Given, g.Templates, g.Members(v))
		}
	}
	for i := range 12 {
		text += fmt.Sprintln(table.IDOf(fmt.Sprint("g", i)))
	}
	for _, id := range entities {
		e, err := store.Find(v.Begin(false), id)
		if err != nil {
			s.Fatal(err)
		}
		text += fmt.Sprintln(e.Access().Subject.Groups)
	}
	return text
}

// The table that follows the changes equals one that a new store reads from all records.
func TestGroupsFollowRandomChanges(t *testing.T) {
	t.Parallel()
	s, random := scenario.New(t, approle.Engine()).Unseal(), rand.New(rand.NewPCG(testsize.Seed(t), 0))
	other := s.NewNamespace("other")
	s.Op(engine.Write, "sys/auth/roster", `{"type": "approle"}`)
	var groups, entities []string
	var views []*state.View
	for i := range 4 {
		entities = append(entities, s.Op(engine.Write, fmt.Sprint("identity/entity/name/e", i), "").Text("id"))
	}
	recent := func() string { return groups[len(groups)-1-random.IntN(min(len(groups), 10))] }
	for step := range testsize.Rounds(5000, 400) {
		name := fmt.Sprint("g", random.IntN(12))
		switch kind := random.IntN(8); { // many of the requests are rejected
		case kind < 2 || groups == nil:
			out, _ := s.As("", engine.Write, "identity/group/name/"+name, fmt.Sprintf(`{"policies": ["p%d"], "type": %q}`, step, []string{"internal", "external"}[random.IntN(4)/3]))
			if id := out.Text("id"); id != "" {
				groups = append(groups, id)
			}
		case kind == 2:
			_, _ = s.As("", engine.Write, "identity/group/id/"+recent(), fmt.Sprintf(`{"name": %q}`, name))
		case kind == 3:
			_, _ = s.As("", engine.Write, "identity/group/id/"+recent(), fmt.Sprintf(`{"member_group_ids": [%q]}`, recent()))
		case kind == 4:
			_, _ = s.As("", engine.Write, "identity/group/id/"+recent(), fmt.Sprintf(`{"member_entity_ids": [%q]}`, entities[random.IntN(4)]))
		case kind == 5:
			_, _ = s.As("", engine.Write, "identity/group-alias", fmt.Sprintf(`{"name": %q, "canonical_id": %q, "mount_accessor": %q}`, name, recent(), s.MethodAccessor("roster")))
		case kind == 6:
			_, _ = s.As("", engine.Delete, "identity/group/name/"+name, "")
		default:
			other.Op(engine.Write, "identity/group/name/"+name, "")
		}
		newest, _ := state.From(s.Node.FSM.State())
		views = append(views, newest)
		v := views[len(views)-1-random.IntN(len(views))*(random.IntN(5)/4)] // a request can have an earlier view
		got, want := describeGroups(s, s.Services.Identities, v, groups, entities), describeGroups(s, identity.New(s.Services.Mounts, nil), v, groups, entities)
		if got != want {
			t.Fatalf("after step %d, got\n%s\nwant\n%s", step, got, want)
		}
	}
	list := s.Must(engine.List, "identity/group/name", new(conclavev1.IdentityListRequest)).(*conclavev1.IdentityList)
	if len(list.Keys) < 3 || !slices.Equal(list.Keys, slices.Sorted(maps.Keys(list.KeyInfo))) {
		t.Errorf("the groups are %s", strings.Join(list.Keys, " "))
	}
}

// Each write built the table of all groups again.
func TestAGroupWriteCostsTheSameAmongMoreGroups(t *testing.T) {
	s, made := scenario.New(t).Unseal(), 0
	create := func() {
		made++
		s.Op(engine.Write, fmt.Sprint("identity/group/name/Group-", made), "")
	}
	costAmong := func(groups int) float64 {
		for made < groups {
			create()
		}
		return testing.AllocsPerRun(10, create)
	}
	if few, many := costAmong(60), costAmong(600); many > 1.2*few {
		t.Errorf("a write allocates %v times among 60 groups, and %v times among 600", few, many)
	}
	before, _ := state.From(s.Node.FSM.State())
	create()
	after, _ := state.From(s.Node.FSM.State())
	if paths, known := after.GroupsChanged(before.GroupsPosition()); !known || len(paths) != 1 {
		t.Errorf("the table must compare %v, %v after one write", paths, known)
	}
}
