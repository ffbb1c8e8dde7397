package team

import (
	"cmp"
	"context"
	"fmt"
	"path"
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
	out := &conclavev1.TeamActivity{NotCovered: []string{"Reads, deletions, leak marks before 0.7.0, approvals and their requirements, environments in which you have no role, versions that are no longer kept, and changes before 0.6.0."}}
	if err := cmp.Or(r.noteLoss(out, since), r.addEntries(out, t, since), r.addVersions(out, t, since, int(in.Limit))); err != nil {
		return nil, err
	}
	slices.Reverse(out.Changes)
	slices.SortStableFunc(out.Changes, func(a, b *conclavev1.TeamChange) int { return cmp.Compare(b.Time.Seconds, a.Time.Seconds) })
	if most := min(cmp.Or(int(in.Limit), maxActivity), maxActivity); len(out.Changes) > most {
		out.Changes, out.NotCovered = out.Changes[:most], append(out.NotCovered, fmt.Sprintf("All but the newest %d changes.", most))
	}
	return out, nil
}

// noteLoss says if the period has a restore or failover. Only the records of readers have its time
// by the cluster's clock, and they keep it for 90 days.
func (r *request) noteLoss(out *conclavev1.TeamActivity, since time.Time) error {
	noticed, err := readers.LastLoss(r.tx.Root(), r.call.Now)
	if loss := hold.LastLoss(r.tx.View.State()); loss != nil && max(noticed, loss.Until.GetSeconds()) >= since.Unix() {
		out.NotCovered = append(out.NotCovered, "Changes that a restore or failover has lost, most recently those "+hold.Period(loss)+". A replayed change has the time and the author of the replay.")
	}
	return err
}

func (r *request) mayDescribe(t *team, name, environment string) bool {
	return r.by.ACL.Capabilities(r.from+t.Mount+"/metadata/"+name, r.call.Now, environment)&policy.Read != 0
}

// addEntries needs a role for all services, in each environment of an entry.
func (r *request) addEntries(out *conclavev1.TeamActivity, t *team, since time.Time) error {
	isHidden := func(environment string) bool {
		return !r.mayDescribe(t, t.name+"/+/"+environment+"/config", environment)
	}
	for _, x := range []struct{ kind, class, subject string }{
		{journal.Membership, journal.Membership, "members"},
		{journal.OfTeam(journal.Access, t.name), journal.Access, "access"},
		{journal.OfTeam(journal.Control, t.name), journal.Control, "controls"},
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
					Sentence: new(cmp.Or(e.Sentence, journal.Describe(x.class, e)) + end),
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
	opened := 0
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
	return nil
}

// describeVersion returns the sentence for a version of a team's secret. App is empty unless the
// secret has its variables, and changes are nil unless the caller may know them.
func describeVersion(name, app string, changes *conclavev1.VariableChanges) string {
	parts := strings.Split(name, "/")
	if len(parts) < 4 {
		return "changed the secret " + path.Base(name)
	}
	where := parts[0] + "/" + parts[1] + " (" + parts[2] + ")"
	switch {
	case len(parts) == 5 && parts[3] == reference.Previews:
		return "changed the preview " + parts[4] + " of " + where
	case app == "":
		return "changed the secret " + path.Base(name) + " of " + where
	}
	var done []string
	add := func(verb string, names []string) {
		const most = 3
		if len(names) > most {
			names = append(slices.Clone(names[:most]), fmt.Sprint(len(names)-most, " more"))
		}
		if len(names) > 0 {
			done = append(done, verb+" "+strings.Join(names, ", "))
		}
	}
	added := changes.GetAdded()
	add("included", slices.DeleteFunc(slices.Clone(added), func(name string) bool { return !reference.IsSetName(name) }))
	add("added", slices.DeleteFunc(slices.Clone(added), reference.IsSetName))
	add("changed", changes.GetChanged())
	add("removed", changes.GetRemoved())
	return cmp.Or(strings.Join(done, " and "), "saved the variables") + " in " + where
}
