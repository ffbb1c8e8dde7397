package web

import (
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func (r *request) environmentsCard(t *conclavev1.Team) view.Block {
	if !t.CanManageEnvironments {
		return nil
	}
	var items view.Items
	for _, e := range t.Environments {
		remove := view.Button("Remove", link("members/environment", "team", t.Name, "env", e.Name)).Danger().About(e.Name).If(len(t.Environments) > 1)
		items = append(items, view.Item{Title: view.Cell{environmentTag(e.Name)}, Aside: view.Cell{remove}})
	}
	form := &view.Form{
		Fields:  []view.Field{{Name: "environment", Label: "New environment", Placeholder: "qa", Required: true, Mono: true, Help: "Every service of the team gets it."}},
		Buttons: []view.Submit{{Text: "Add environment", Do: "environment", Secondary: true}}, Command: r.command("team env add %s {environment}", t.Name),
	}
	if r.action() == "environment" {
		r.submit(form, func() error {
			out, err := call[conclavev1.TeamEnvironmentChange](r, "write", teamsPath+"/"+t.Name+"/add-environment", fields{"environment": r.field("environment")})
			return r.finish(err, teamLink(t.Name), "Added %s to %s.", r.field("environment"), plural(len(out.Services), "service"))
		})
	}
	return view.NewCard("Environments", items, form)
}

func removeEnvironmentPage(r *request) (*view.Page, error) {
	t, _, err := r.team()
	if err != nil {
		return nil, err
	}
	name, route := r.query.Get("env"), teamsPath+"/"+t.Name+"/remove-environment"
	form := &view.Form{
		Buttons: []view.Submit{{Text: "Review the removal"}}, Cancel: teamLink(t.Name), Command: r.command("team env remove %s %s", t.Name, name),
		Blocks: []view.Block{view.Paragraph{view.Text("This removes " + name + " from every service, with its service tokens and roles. Its programs can no longer log in.")}},
	}
	r.submit(form, func() error {
		out, err := call[conclavev1.TeamEnvironmentChange](r, "write", route, fields{"environment": name, "dry_run": r.action() != "remove"})
		if err != nil || r.action() == "remove" {
			return r.finish(err, form.Cancel, "Removed %s from %s.", name, plural(len(out.Services), "service"))
		}
		var members []string
		for _, m := range out.Members {
			members = append(members, memberName(t, m.Name))
		}
		form.Blocks = append(form.Blocks, view.Facts{}.With("Services", each(out.Services, view.Tag)).With("Members", strings.Join(members, ", ")))
		if len(out.Secrets) > 0 {
			return fault.New(fault.Precondition, "the environment is not empty. To see and destroy its variables, run: %s --purge", form.Command)
		}
		form.Buttons = []view.Submit{{Text: "Remove " + name, Do: "remove", Danger: true}}
		return nil
	})
	page := &view.Page{Title: "Remove the environment " + name, Crumbs: crumb("Members of "+t.Name, form.Cancel), Production: isProduction(name)}
	return page.Add(view.NewCard("", form)), nil
}
