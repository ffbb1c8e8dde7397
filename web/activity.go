package web

import (
	"cmp"
	"path"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func activityItem(x *conclavev1.TeamChange) view.Item {
	item := view.Item{Title: view.Cell{view.Text(x.By), view.Muted(x.GetSentence())}, Aside: view.Cell{view.Time(x.Time)}}
	if app := x.GetApp(); app != "" {
		item.Title[1] = view.Text(x.GetSentence()).To(link("services/history", "service", path.Dir(app), "env", path.Base(app)))
	}
	return item
}

func activityPage(r *request) (*view.Page, error) {
	name, err := r.segment("team")
	if err != nil {
		return nil, err
	}
	out, err := read[conclavev1.TeamActivity](r, teamsPath+"/"+name+"/activity", fields{"since_seconds": 30 * 86400, "limit": 2 * pageSize})
	var items view.Items
	for _, x := range out.Changes {
		items = append(items, activityItem(x))
	}
	page := &view.Page{Title: "Activity of " + name, Lead: "The last 30 days.", Crumbs: crumb("Members of "+name, teamLink(name))}
	return page.Add(view.NewCard("", orEmpty(items, "No changes found", "")), view.Notes(prefixed("Not covered: ", out.NotCovered))), err
}

// activityCard covers the first teams of a person who has many.
func (r *request) activityCard(teams []*conclavev1.Team) view.Block {
	return r.card("Recent activity", "", func(c *view.Card) error {
		var all []*conclavev1.TeamChange
		for _, t := range teams {
			out, err := read[conclavev1.TeamActivity](r, teamsPath+"/"+t.Name+"/activity", fields{"limit": overviewLines})
			if err != nil {
				return err
			}
			all = append(all, out.Changes...)
			if len(out.Changes) > 0 {
				c.Actions = append(c.Actions, view.Button("All of "+t.Name, link("services/team/activity", "team", t.Name)))
			}
		}
		slices.SortStableFunc(all, func(a, b *conclavev1.TeamChange) int { return cmp.Compare(b.Time.Seconds, a.Time.Seconds) })
		var items view.Items
		for _, x := range all[:min(len(all), overviewLines)] {
			items = append(items, activityItem(x))
		}
		addItems(c, items)
		return nil
	})
}
