package team

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

const maxActivity = 1000

func (s *Store) activity(ctx context.Context, call *engine.Call, in *conclavev1.TeamActivityRequest) (*conclavev1.TeamActivity, error) {
	r, err := s.begin(ctx, call, false)
	if err != nil {
		return nil, err
	}
	if !r.by.May(policy.Read, r.from+"sys/teams/"+call.Param("team"), call.Now) {
		return nil, denied("only the members of a team can read its activity")
	}
	_, t, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	since := call.Now.Add(-time.Duration(min(cmp.Or(in.SinceSeconds, 7*86400), uint64(journal.Retention/time.Second))) * time.Second)
	out := new(conclavev1.TeamActivity)
	if slices.ContainsFunc(t.Environments, func(e string) bool { return r.isHidden(t, e) }) {
		out.NotCovered = []string{"The environments in which you have no role for all services."}
	}
	if err := cmp.Or(r.noteLoss(out, since), r.addEntries(out, t, since), r.addExpirations(out, t, since), r.addVersions(out, t, since, int(in.Limit))); err != nil {
		return nil, err
	}
	slices.Reverse(out.Changes)
	slices.SortStableFunc(out.Changes, func(a, b *conclavev1.TeamChange) int { return cmp.Compare(b.Time.Seconds, a.Time.Seconds) })
	if most := min(cmp.Or(int(in.Limit), maxActivity), maxActivity); len(out.Changes) > most {
		out.Changes, out.NotCovered = out.Changes[:most], append(out.NotCovered, fmt.Sprintf("All but the newest %d changes.", most))
	}
	return out, nil
}

// noteLoss says if the period has a restore or failover.
func (r *request) noteLoss(out *conclavev1.TeamActivity, since time.Time) error {
	loss, err := readers.LostSince(r.tx.Root(), r.call.Now, since)
	if loss != nil {
		out.NotCovered = append(out.NotCovered, "Changes that a restore or failover has lost, most recently those "+hold.Period(loss)+". A replayed change has the time and the author of the replay.")
	}
	return err
}

func (r *request) mayDescribe(t *team, name, environment string) bool {
	return r.by.ACL.Capabilities(r.from+t.Mount+"/metadata/"+name, r.call.Now, environment)&policy.Read != 0
}

// isHidden reports whether the caller lacks a role for all services in an environment.
func (r *request) isHidden(t *team, environment string) bool {
	return !r.mayDescribe(t, t.name+"/+/"+environment+"/config", environment)
}

// sentenceOf also covers the entries of earlier releases, which have no sentence, or the
// description of a route.
func sentenceOf(e *journal.Entry, isOfMember bool) string {
	isOfRoute := strings.HasPrefix(e.Sentence, "changed access in ") || strings.HasPrefix(e.Sentence, "changed a control in ")
	switch {
	case e.Sentence != "" && !isOfRoute:
		return e.Sentence
	case isOfMember:
		return "changed the roles of " + e.Object
	}
	return "changed " + journal.Subject(e)
}

// addExpirations reads the expired roles, which stay until somebody removes or extends them.
func (r *request) addExpirations(out *conclavev1.TeamActivity, t *team, since time.Time) error {
	for _, x := range t.roles(t.Environments...) {
		if !x.Expired(r.call.Now) || x.Expires < since.Unix() || r.isHidden(t, x.environment) {
			continue
		}
		members, err := r.membersOf(x)
		if err != nil {
			return err
		}
		for _, m := range members {
			out.Changes = append(out.Changes, &conclavev1.TeamChange{
				Time: &timestamppb.Timestamp{Seconds: x.Expires}, By: m.name, Object: m.name, Detail: "expired " + teams.RoleName(t.name, x.environment, x.level) + x.Suffix(),
				Sentence: new("lost the " + x.level + " role in " + x.environment + teams.Limits{Service: x.Service}.Suffix() + ", which expired"),
			})
		}
	}
	return nil
}

// addEntries needs all environments of an entry to be visible.
func (r *request) addEntries(out *conclavev1.TeamActivity, t *team, since time.Time) error {
	isHidden := func(environment string) bool { return r.isHidden(t, environment) }
	for _, x := range []struct{ kind, subject string }{
		{journal.Membership, "members"},
		{journal.OfTeam(journal.Access, t.name), "access"},
		{journal.OfTeam(journal.Control, t.name), "schedules and leaks"},
	} {
		entries, err := journal.Since(r.tx.View, x.kind, since)
		if err != nil {
			return err
		}
		if !journal.Complete(r.tx.View, x.kind, since) {
			out.NotCovered = append(out.NotCovered, "The oldest changes of "+x.subject+" in this period, because only the newest are kept; the audit log has them.")
		}
		for _, e := range entries {
			environments := e.Environments
			if len(environments) == 0 {
				environments = t.Environments
			}
			if e.Team == t.name && !slices.ContainsFunc(environments, isHidden) {
				end := r.Apps.EndOfToken(r.tx.View, r.call.Now, e.Detail)
				out.Changes = append(out.Changes, &conclavev1.TeamChange{
					Time: &timestamppb.Timestamp{Seconds: e.Time}, By: e.By, Object: e.Object, Detail: e.Detail + end,
					Sentence: new(sentenceOf(e, x.kind == journal.Membership) + end),
				})
			}
		}
	}
	return nil
}

func (r *request) addVersions(out *conclavev1.TeamActivity, t *team, since time.Time, limit int) error {
	m := r.mounted[t.Mount]
	if m == nil {
		return nil
	}
	q, caller := r.Variables.Exempt(r.unguarded(), r.call.Now, guard.Bookkeeping), r.Variables.For(r.call)
	type written struct {
		name, environment string
		revision          uint64
	}
	var all []written
	for record, x := range r.tx.View.Scan(m.Prefix+t.name+"/", "") {
		all = append(all, written{record[len(m.Prefix):], x.Environment, r.tx.View.RevisionOf(record)})
	}
	slices.SortFunc(all, func(a, b written) int { return cmp.Compare(b.revision, a.revision) })
	opened, pruned := 0, []string{}
	for _, x := range all {
		place := reference.Place{Mount: t.Mount, Path: x.name}
		if !r.mayDescribe(t, x.name, x.environment) {
			continue
		}
		if opened++; limit > 0 && opened > limit {
			out.NotCovered = append(out.NotCovered, fmt.Sprintf("All but the %d secrets that were written last.", limit))
			break
		}
		versions, err := q.Versions(place)
		if err != nil {
			return err
		}
		if len(versions) > 0 && versions[0].Version > 1 && !versions[0].Created.AsTime().Before(since) {
			pruned = append(pruned, journal.Title(x.name))
		}
		versions = slices.DeleteFunc(versions, func(v *conclavev1.Version) bool { return v.Created.AsTime().Before(since) })
		app, logged := variables.AppOf(r.tx.View, place), map[uint32]*conclavev1.VariableChanges{}
		if app != "" && len(versions) > 0 && caller.MayRead(place) == nil { // whether a write changed a variable would confirm a guess
			logged = q.LoggedChanges(place)
		}
		for _, v := range versions {
			change := &conclavev1.TeamChange{
				Time: v.Created, By: v.CreatedBy, Object: place.String(), Detail: fmt.Sprint("wrote version ", v.Version), Sentence: new(describeVersion(x.name, app, logged[v.Version])),
			}
			if app != "" {
				change.App = &app
			}
			out.Changes = append(out.Changes, change)
		}
	}
	if len(pruned) > 0 {
		out.NotCovered = append(out.NotCovered, "Older versions, which are no longer kept, of "+firstOf(pruned)+".")
	}
	return nil
}

// describeVersion returns the sentence for a version of a team's secret. App is empty unless the
// secret has its variables, and changes are nil unless the caller may know them.
func describeVersion(name, app string, changes *conclavev1.VariableChanges) string {
	where := journal.Title(name)
	if app == "" {
		return "changed " + where
	}
	var done []string
	add := func(verb string, names []string) {
		if len(names) > 0 {
			done = append(done, verb+" "+firstOf(names))
		}
	}
	added := changes.GetAdded()
	add("included", slices.DeleteFunc(slices.Clone(added), func(name string) bool { return !reference.IsSetName(name) }))
	add("added", slices.DeleteFunc(slices.Clone(added), reference.IsSetName))
	add("changed", changes.GetChanged())
	add("removed", changes.GetRemoved())
	return cmp.Or(strings.Join(done, " and "), "saved the variables") + " in " + where
}

// firstOf lists some names, and counts the rest.
func firstOf(names []string) string {
	const most = 3
	if len(names) > most {
		names = append(slices.Clone(names[:most]), fmt.Sprint(len(names)-most, " more"))
	}
	return strings.Join(names, ", ")
}
