package web

import (
	"slices"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// membersCard changes one member of the group as it is stored now, whatever the page has shown.
func (r *request) membersCard(id string, g *identity) view.Block {
	at := identityPath("group", id)
	if g.Type == "external" || r.denial("update "+at) != "" || !r.may("list identity/entity/id") {
		return nil
	}
	form := &view.Form{
		Fields:  []view.Field{{Name: "member", Label: "Login name or entity", Required: true}},
		Buttons: []view.Submit{{Text: "Add member", Do: "add"}, {Text: "Remove member", Do: "remove", Secondary: true, Danger: true}},
	}
	return view.NewCard("Change a member", r.submit(form, func() error {
		name := r.field("member")
		entity, err := r.entityNamed(name)
		if err != nil {
			return err
		}
		current, err := read[identity](r, at, nil) // the search for the name can take a while
		if err != nil {
			return err
		}
		members, done := slices.DeleteFunc(slices.Clone(current.Members), func(m string) bool { return m == entity }), "Removed %s from %s."
		if r.action() == "add" {
			members, done = append(members, entity), "Added %s to %s."
		} else if len(members) == len(current.Members) {
			return fault.New(fault.NotFound, "%s is not a direct member of this group", name)
		}
		return r.finish(r.write(at, fields{"member_entity_ids": members}), r.here(), done, name, g.Name)
	}))
}

// entityNamed returns the ID of the only entity with a name, login or ID.
func (r *request) entityNamed(name string) (string, error) {
	var found []string
	for in := (fields{"limit": 1000}); in["after"] != ""; {
		page, err := list[identityList](r, "identity/entity/id", in)
		if err != nil {
			return "", err
		}
		for id, e := range page.Info {
			if id == name || e.Name == name || slices.ContainsFunc(e.Aliases, func(a alias) bool { return a.label() == name || a.Mount+a.Name == name }) {
				found = append(found, id)
			}
		}
		in["after"] = page.Next
	}
	switch len(found) {
	case 0:
		return "", fault.New(fault.NotFound, "no entity has this name or login; a person gets an entity at their first login")
	case 1:
		return found[0], nil
	}
	return "", fault.New(fault.Invalid, "several entities have this name; enter the login as Entities shows it, or the ID")
}
