package findings

import (
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errNoSource = fault.New(fault.NotFound, "this source is not registered; see 'conclave findings source create --help'")

// loadSource returns an empty record if there is no such source.
func loadSource(tx *state.Tx, name string) (*peerv1.FindingSourceRecord, error) {
	return state.Read(tx, sourcesPrefix+name, new(peerv1.FindingSourceRecord))
}

func getSource(tx *state.Tx, name string) (*peerv1.FindingSourceRecord, error) {
	r, err := loadSource(tx, name)
	if err == nil && r.Source == nil {
		err = errNoSource
	}
	return r, err
}

// splitOwner separates "group" or "entity" from the name of an owner. The kind is optional.
func splitOwner(owner string) (kind, name string) {
	if kind, name, _ := strings.Cut(owner, ":"); kind == "group" || kind == "entity" {
		return kind, name
	}
	return "", owner
}

func ownerLabel(r *peerv1.FindingSourceRecord) string {
	_, name := splitOwner(r.Source.Owner)
	return name
}

// resolveOwner returns the ID of the group or entity, or "" for a mere label. The name is looked up
// once, so its next holder does not become the owner.
func (s *Store) resolveOwner(call *engine.Call, owner string) (string, error) {
	tx := state.Whole(call.Tx)
	kind, name := splitOwner(owner)
	groups, err := s.Identities.Groups(tx.View)
	if err != nil {
		return "", err
	}
	group := groups.IDOf(name)
	entity := ""
	if kind != "group" {
		entity, err = s.owningPerson(call, owner, group == "")
	}
	switch {
	case err != nil:
		return "", err
	case kind == "" && group != "" && entity != "":
		return "", fault.New(fault.Invalid, "both a group and an entity have the owner's name; write group:NAME or entity:NAME")
	case kind != "entity" && group != "":
		return group, nil
	case kind != "group" && entity != "", kind == "":
		return entity, nil
	}
	return "", fault.New(fault.Invalid, "no %s in this namespace has the owner's name", kind)
}

// owningPerson requires the method of a login. A bare name can be a team's label, whose findings a
// user with that name must not see.
func (s *Store) owningPerson(call *engine.Call, owner string, noGroup bool) (string, error) {
	tx, directory := state.Whole(call.Tx), people.Directory{Mounts: s.Mounts, Identities: s.Identities}
	all, err := directory.Find(tx, call.Now, owner)
	if slices.ContainsFunc(all, func(m *people.Match) bool { return m.IsQualifiedBy(owner) }) {
		m, err := directory.Choose(tx, call.Now, owner)
		if err != nil {
			return "", err
		}
		return m.Reserve(tx, call.Now)
	}
	if noGroup && slices.ContainsFunc(all, func(m *people.Match) bool { return m.HasPersonalLogin(tx.View) }) {
		call.Warn("The owner is only a label. To make a person the owner, specify %s", directory.List(tx, call.Now, all))
	}
	return "", err
}

func owns(c *access.Caller, r *peerv1.FindingSourceRecord) bool {
	id, e := r.Source.GetOwnerId(), c.Entity
	return id != "" && e != nil && (e.ID == id || slices.Contains(e.Merged, id) ||
		slices.ContainsFunc(e.Subject.Groups, func(g policy.Named) bool { return g.ID == id && !slices.Contains(e.Excluded, g.Name) }))
}

func (s *Store) writeSource(ctx context.Context, call *engine.Call, in *conclavev1.FindingSource) (*conclavev1.FindingSource, error) {
	if err := engine.CheckName("the name of a source", call.Path); err != nil {
		return nil, err
	}
	if err := engine.CheckLine("the owner", in.Owner, engine.MaxLabel); err != nil {
		return nil, err
	}
	if strings.TrimSpace(in.Owner) == "" {
		return nil, fault.New(fault.Invalid, "a source requires an owner")
	}
	team, admins, err := permitSource(ctx, call)
	if err != nil {
		return nil, err
	}
	if team != "" && (in.Owner != team || in.AutoRotate) {
		return nil, fault.New(fault.Denied, "permission denied: a team's source must have the owner %s, and only an operator can set auto_rotate", team)
	}
	if path := access.CalledBy(ctx).From + "sys/rotation/policies/" + call.Path; in.AutoRotate && !access.CallerOf(ctx).May(policy.Update|policy.Sudo, path, call.Now) {
		return nil, fault.New(fault.Denied, "permission denied: auto_rotate requires update and sudo on %q", path)
	}
	tx := state.Whole(call.Tx)
	r, err := loadSource(tx, call.Path)
	if err != nil {
		return nil, err
	}
	if r.Source == nil {
		r.Id = state.NewID()
	}
	r.Source = &conclavev1.FindingSource{Name: call.Path, Owner: in.Owner, AutoRotate: in.AutoRotate, LastReport: r.Source.GetLastReport()}
	if team != "" {
		r.Source.OwnerId = admins
	} else if r.Source.OwnerId, err = s.resolveOwner(call, in.Owner); err != nil {
		return nil, err
	}
	if err := s.extendChain(tx); err != nil {
		return nil, err
	}
	return r.Source, state.Write(tx, sourcesPrefix+call.Path, r, 0)
}

func readSource(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.FindingSource, error) {
	r, err := getSource(state.Whole(call.Tx), call.Path)
	return r.Source, err
}

// deleteSource hides the findings immediately. The leader removes them.
func deleteSource(ctx context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	if _, _, err := permitSource(ctx, call); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	if _, err := getSource(tx, call.Path); err != nil {
		return nil, err
	}
	tx.Delete(sourcesPrefix + call.Path)
	touch(tx)
	return in, journal.Add(tx, call.Now, journal.RemovedSource, &journal.Entry{Object: call.Path, By: call.Author(), Detail: "deleted with its findings"})
}

func allSources(v *state.View) (all []*peerv1.FindingSourceRecord, err error) {
	for path := range v.Scan(sourcesPrefix, "") {
		r, err := loadSource(v.Begin(false), path[len(sourcesPrefix):])
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

func listSources(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.FindingSources, error) {
	all, err := allSources(state.Whole(call.Tx).View)
	out := new(conclavev1.FindingSources)
	all, out.NextAfter = engine.Page(all, in.After, in.Limit, func(r *peerv1.FindingSourceRecord) string { return r.Source.Name })
	for _, r := range all {
		out.Sources = append(out.Sources, r.Source)
	}
	return out, err
}
