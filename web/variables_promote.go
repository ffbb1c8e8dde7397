package web

import (
	"cmp"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func promotePage(r *request, to environment) (*view.Page, error) {
	from, err := to.service.environment(r.query.Get("from"))
	if err != nil {
		return nil, err
	}
	var sources, targets view.Chips
	for _, e := range to.service.Environments {
		sources = append(sources, view.Link{Text: "From " + e.Name, Href: r.here("from", e.Name), Current: e.Name == from.Name})
		targets = append(targets, view.Link{Text: "To " + e.Name, Href: r.here("env", e.Name), Current: e.Name == to.Name, Production: isProduction(e.Name)})
	}
	page := to.actionPage("Promote variables").Add(sources, targets)
	page.Lead = "Only the variables that you select are copied. The review shows which of them differ."
	if from.Name == to.Name || len(from.Variables) == 0 {
		return page.Add(view.NewCard("", view.Empty{Title: "Nothing to promote", Text: "Choose two different environments. The first must have variables."})), nil
	}
	page.Add(warnings(r.addStatuses(from))...)
	groups, selected := map[string][]string{}, r.query["key"]
	for _, name := range from.view().From(reference.FromService) {
		label := "Replace in " + to.Name
		if to.variable(name) == nil && to.Unknown == "" {
			label = "Add to " + to.Name
		}
		groups[label] = append(groups[label], name)
		if r.query.Has("all") && !from.variable(name).GetScheduled() { // each environment has its own schedule
			selected = append(selected, name)
		}
	}
	page.Actions = view.Cell{view.Button("Select all", r.here("all", "1")), view.Button("Select none", r.here("all", "", "key", "")).If(selected != nil)}
	form := r.changeForm(to, r.envCommand(from, "promote {names...} --to %s", to.Name))
	for _, label := range slices.Sorted(maps.Keys(groups)) {
		form.Fields = append(form.Fields, view.Field{Control: view.Checks, Name: "names", Label: label, Options: groups[label], Checked: selected})
	}
	form.Buttons[0].Denial = cmp.Or(r.saveDenial(to), r.readDenial(from))
	r.submit(form, func() error {
		if r.field("names") == "" {
			return fault.New(fault.Invalid, "select at least one variable")
		}
		names := slices.Sorted(slices.Values(r.in.PostForm["names"]))
		return r.reviewAndSave(to, form, change{in: fields{"from": from.Name, "from_version": from.Version, "promote": names}})
	})
	return page.Add(view.NewCard("", form)), nil
}
