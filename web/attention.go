package web

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/turn"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// These select the credentials that somebody has to act on. A leak has no deadline to sort by, so
// it has a search of its own.
const compromised, late = "is:compromised", "is:expired,failed,overdue,expiring"

// attentionCard has the most urgent kind first, and a link to the rest of each kind.
func (r *request) attentionCard(services *conclavev1.ServiceList) view.Block {
	return r.card("Needs attention", "", func(c *view.Card) (err error) {
		var items view.Items
		add := func(some view.Items, total int, noun, href string) {
			items = append(items, some[:min(len(some), overviewLines)]...)
			c.Actions = append(c.Actions, view.Button("All "+plural(total, noun), href).If(total > overviewLines))
		}
		listed, limit := map[string]bool{}, overviewLines
		if r.query.Has("all") {
			limit = pageSize
		}
		addFound := func(query, noun string) {
			if !r.may(maySearch) {
				return
			}
			found, failure := r.find(query, "due", limit)
			for _, x := range found.Credentials {
				if !listed[x.Path] {
					items, listed[x.Path] = append(items, r.urgentItem(x)), true
				}
			}
			more := view.Button("All "+plural(found.Total, noun), searchFor(query))
			if r.onlyTeamRoles && limit < pageSize { // the search would show them as paths
				more = view.Button("Show more", link(".", "all", "1"))
			}
			err = cmp.Or(err, failure)
			if int(found.Total) > limit && !slices.Contains(c.Actions, more) {
				c.Actions = append(c.Actions, more)
			}
		}
		if r.may(mayFindings) { // waiting reuses them
			_, err = r.findings()
		}
		addFound(compromised, "leak")
		waiting, _, problems, _ := r.waiting()
		add(waiting, len(waiting), "approval", "approvals")
		items = append(items, rolloutItems(services, turn.Stopped, turn.Incomplete)...)
		items = append(items, problemItems(services)...)
		addFound(late, "secret")
		open := slices.DeleteFunc(slices.Clone(r.reported.GetFindings()), func(f *conclavev1.Finding) bool { return !isOpen(f) })
		add(findingItems(open), len(open), "finding", "findings")
		addItems(c.Add(problems...), items)
		return err
	})
}

// problemItems omits the leaks and failed rotations, which the search finds in all services.
func problemItems(services *conclavev1.ServiceList) (items view.Items) {
	for _, listed := range services.Services {
		for _, e := range (service{listed}).environments() {
			if state, detail := e.problem(); state == "broken" || state == "rotation-postponed" {
				items = append(items, view.Item{Tone: toneOf(state), Title: view.Cell{view.Text(e.title()).To(e.service.link("show"))}, Detail: detail, Aside: view.Cell{badge(state)}})
			}
		}
	}
	return items
}

// variableStatuses are the statuses that have another name for a variable than for a secret.
var variableStatuses = map[string]string{"compromised": "leaked", "failed": "rotation-failed"}

func (r *request) urgentItem(c *conclavev1.FoundCredential) view.Item {
	status, title, when := c.Statuses[0], view.Cell{nameOf(c)}, c.Due
	switch status {
	case "compromised", "failed":
		when = nil
	case "expiring", "expired":
		when = c.Expires
	}
	if c.Kind != "certificate" {
		title[0].Href = link("rotation/show", "path", c.Path)
	}
	if c.Class == "variables" || r.onlyTeamRoles {
		if e, name, ok := r.variableAt(c.Path); ok {
			status = cmp.Or(variableStatuses[status], status)
			title = r.affectedVariables(e, name, status)
		}
	}
	return view.Item{Tone: toneOf(status), Title: title, Aside: view.Cell{view.Time(when), badge(status)}}
}

// affectedVariables names one variable, or for "" all that have a status.
func (r *request) affectedVariables(e environment, name, status string) view.Cell {
	names := strings.Fields(name)
	if name == "" && e.Readable {
		assessed, _ := r.assess(e) // the service's page reports a failure
		for _, v := range assessed.Variables {
			if v.GetStatus() == status && !v.GetScheduled() { // that has a row of its own
				names = append(names, v.Name)
			}
		}
	}
	switch len(names) {
	case 0:
		return view.Cell{view.Text(e.title()).To(e.service.link("show"))}
	case 1:
		return view.Cell{view.Mono(names[0]).To(e.link("inspect", "key", names[0])), view.Text("in " + e.title())}
	}
	return view.Cell{view.Mono(firstNames(names)).To(e.service.link("show")), view.Text("in " + e.title())}
}
