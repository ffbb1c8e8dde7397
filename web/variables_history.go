package web

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func variableHistoryPage(r *request, e environment) (*view.Page, error) {
	page := r.serviceFrame(e.service).Add(r.environmentChips(e))
	if check := e.config().check("read", "metadata"); !r.may(check) {
		return page.Add(noAccess(e, r.denial(check))), nil
	}
	if r.posted() && r.onlyTeamRoles { // for the schedules
		page.Add(warnings(r.addStatuses(e))...)
	}
	history, err := r.variableHistory(e)
	all := history.Versions
	if after, invalid := parseVersion(r.query.Get("after")); invalid == nil {
		all = slices.DeleteFunc(all, func(v *conclavev1.VariableChanges) bool { return v.Version >= after })
	}
	if len(all) == 0 && !r.query.Has("after") {
		return page.Add(view.NewCard("", view.Empty{Title: "No versions yet", Text: "Each change of the variables creates a version."})), err
	}
	show := view.Post("Show changes", r.here(), "changes").Unless(r.readDenial(e))
	if e.Readable {
		show = show.Automatic()
	}
	page.Actions = view.Cell{show.If(!r.posted()), view.Button("Earlier values", e.config().link("versions")).If(e.Readable && !r.onlyTeamRoles)}
	for _, v := range all[:min(len(all), pageSize)] {
		page.Add(r.versionCard(e, v, "", v.Version == e.Version))
	}
	if len(all) > pageSize {
		page.Add(view.Paragraph{view.Button("Older versions", r.here("after", fmt.Sprint(all[pageSize-1].Version)))})
	}
	return page.Add(view.Notes{capitalize(history.GetIncomplete()), "Showing the changes is an audited read. Credentials stay hidden."}), err
}

// versionCard offers to roll back one variable, or all for "".
func (r *request) versionCard(e environment, v *conclavev1.VariableChanges, name string, current bool) view.Block {
	version := fmt.Sprint(v.Version)
	card := view.NewCard("Version "+version, changeView(v, func(x *conclavev1.ChangeEntry, row *view.Change) {
		if r.onlyTeamRoles {
			row.Before.Text = e.withoutScheduledPaths(row.Before.Text)
			if text := e.withoutScheduledPaths(row.After.Text); x.Reference && text != row.After.Text {
				row.After.Text, row.Aside = text, nil
			}
		}
	})...)
	back := view.Button("Roll back", e.link("rollback", "key", name, "to", version)).About("to version " + version)
	card.Note = originOf(v)
	card.Actions = view.Cell{view.Time(v.Created), badge("current").If(current), back.If(!current && r.saveDenial(e) == "" && (name == "" || v.ValueVersion != nil))}
	return card
}

// originOf says who made a change, and which version it restores.
func originOf(c *conclavev1.VariableChanges) string {
	var parts []string
	if c.RestoredVersion != nil {
		parts = append(parts, fmt.Sprint("rollback to version ", *c.RestoredVersion))
	}
	if c.ProposedBy != nil {
		parts = append(parts, "proposed by "+*c.ProposedBy, "applied by "+c.CreatedBy)
	} else if c.CreatedBy != "" {
		parts = append(parts, "by "+c.CreatedBy)
	}
	return capitalize(strings.Join(parts, ", "))
}

// variableHistory compares the versions only for a POST, because that reads their values.
func (r *request) variableHistory(e environment) (*conclavev1.VariableHistory, error) {
	if r.posted() {
		return read[conclavev1.VariableHistory](r, "sys/variables/"+e.app()+"/history", fields{"describe": true})
	}
	history := new(conclavev1.VariableHistory)
	about, err := r.kv().ReadMetadata(r.ctx, &conclavev1.ReadMetadataRequest{Mount: e.Mount, Path: e.Path})
	for _, v := range slices.Backward(about.GetVersions()) {
		history.Versions = append(history.Versions, &conclavev1.VariableChanges{Version: v.Version, Created: v.Created, CreatedBy: v.CreatedBy, Notes: lines(stateOf(v))})
	}
	return history, unlessMissing(err)
}

func rollbackVariablesPage(r *request, e environment) (*view.Page, error) {
	version, err := parseVersion(r.query.Get("to"))
	if err != nil {
		return nil, err
	}
	in, back, command := fields{"rollback": version}, e.link("history"), r.envCommand(e, "rollback %s", fmt.Sprint(version))
	title, effect := "Roll back", "This creates a new version with exactly the variables of that version. Variables that were added since are removed."
	if name := r.query.Get("key"); name != "" {
		title, effect = "Roll back "+name, "This restores only "+name+", with its original age and leak mark. It does not change the credential at its issuer."
		in = fields{"restore": name, "restore_version": version}
		back, command = e.link("inspect", "key", name), r.envCommand(e, "rollback %s --version %s", name, fmt.Sprint(version))
	}
	form := r.changeForm(e, command)
	form.Cancel = back
	r.submit(form, func() error { return r.reviewAndSave(e, form, change{in: in}) })
	return e.actionPage(fmt.Sprint(title, " to version ", version)).Add(view.NewCard("", view.Paragraph{view.Text(effect)}, form)), nil
}
