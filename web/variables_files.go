package web

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func importVariablesPage(r *request, e environment) (*view.Page, error) {
	form := r.changeForm(e, "Import into "+e.Name, envFileField, view.Field{Control: view.Checks, Name: "options", Label: "Options", Options: []string{expandOption}})
	form.Command = r.envCommand(e, "import{options?--expand} .env"+sensitivityFlag)
	r.submit(form, func() error {
		values, warnings, err := dotenv.Import(r.envFile())
		if r.warn(warnings); err != nil {
			return notImported(err)
		}
		var set []storedVariable
		for _, name := range slices.Sorted(maps.Keys(values)) {
			set = append(set, storedVariable{Name: name, Value: values[name]})
		}
		return r.changeVariables(e, form, fields{"set": set, "keep_references": true})
	})
	page := e.actionPage("Import a .env file")
	page.Lead = "A .env file or a flat JSON object adds and replaces variables. References and all other variables are kept."
	return page.Add(r.environmentChips(e), view.NewCard("", form)), nil
}

func downloadPage(r *request, e environment) (*view.Page, error) {
	page := e.actionPage("Download a .env file").Add(r.environmentChips(e))
	if r.readNeedsApproval(e) {
		return page.Add(view.NewCard("", view.Paragraph{view.Text(explain(approvalElsewhere(e)))}, view.Paragraph{view.Button("Open the secret", e.config().link("show"))})), nil
	}
	name := e.service.Name + "." + e.Name + ".env"
	form := &view.Form{Buttons: []view.Submit{{Text: "Download " + name, Denial: r.readDenial(e)}}, Cancel: e.service.link("show"), Command: r.envCommand(e, "export")}
	sent := false
	r.submit(form, func() error {
		text, err := r.export(e)
		if sent = err == nil; sent {
			r.w.Header().Set("Content-Type", "application/octet-stream")
			r.w.Header().Set("Content-Disposition", fmt.Sprintf("attachment; filename=%q", name))
			_, _ = io.WriteString(r.w, text)
		}
		return err
	})
	if sent {
		return nil, nil
	}
	effect := view.Paragraph{view.Text("The file has all values in plaintext, with references resolved, and is quoted for dotenv libraries. Keep it out of Git. The download is an audited read.")}
	return page.Add(view.NewCard("", effect, form)), nil
}

func (r *request) export(e environment) (string, error) {
	out, err := r.readConfig(e)
	if err != nil {
		return "", err
	}
	values, err := r.resolve(e, out)
	if err != nil {
		return "", err
	}
	var all []dotenv.Variable
	for _, name := range slices.Sorted(maps.Keys(values)) {
		all = append(all, dotenv.Variable{Name: name, Value: values[name]})
	}
	text, err := dotenv.ForLibrary(all)
	if err != nil {
		return "", fault.New(fault.Precondition, "%s", err)
	}
	return text, nil
}
