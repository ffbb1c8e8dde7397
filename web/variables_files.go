package web

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/envimport"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

var (
	expandField = view.Field{Control: view.Checks, Name: "options", Label: "Options", Options: []string{expandOption}}
	skipField   = view.Field{
		Control: view.Checks, Name: "incomplete", Label: "Incomplete import", Options: []string{"Skip variables that cannot be imported"},
		Help: "The same as --allow-incomplete. An import cannot replace a reference or a file, or store a name such as NODE_OPTIONS.",
	}
	omitField = view.Field{Control: view.Checks, Name: "incomplete", Label: "Incomplete download", Options: []string{"Omit variables that come from roles"}}
)

func (r *request) allowsIncomplete() bool { return r.field("incomplete") != "" }

// importedVariables parses the posted file.
func (r *request) importedVariables() (set []assignment, warnings []string, err error) {
	text, expand := r.envFile()
	values, warnings, err := envimport.Import(text, envimport.Options{Expand: expand, AllowIncomplete: r.allowsIncomplete()})
	if err != nil {
		r.warn(warnings)
		return nil, nil, notImported(err)
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		set = append(set, assignment{Name: name, Value: values[name]})
	}
	return set, warnings, nil
}

// reviewImport is reviewAndSave for the posted file. See change.next.
func (r *request) reviewImport(e environment, form *view.Form, next string) error {
	set, warnings, err := r.importedVariables()
	if err != nil {
		return err
	}
	return r.reviewAndSave(e, form, change{in: fields{"set": set, "keep_references": true, "reject_skips": !r.allowsIncomplete()}, warnings: warnings, next: next})
}

func importVariablesPage(r *request, e environment) (*view.Page, error) {
	form := r.changeForm(e, r.envCommand(e, "import{options?--expand}{incomplete?--allow-incomplete} .env"), envFileField, expandField, skipField)
	r.submit(form, func() error { return r.reviewImport(e, form, "") })
	page := e.actionPage("Import a .env file")
	page.Lead = "A .env file, a flat JSON or YAML object or an export of Doppler or Infisical adds and replaces variables. References and all other variables are kept."
	return page.Add(r.environmentChips(e), view.NewCard("", form)), nil
}

func downloadPage(r *request, e environment) (*view.Page, error) {
	page := e.actionPage("Download a .env file").Add(r.environmentChips(e))
	if r.readNeedsApproval(e) {
		return page.Add(view.NewCard("", view.Paragraph{view.Text(explain(approvalElsewhere(e)))}, view.Paragraph{view.Button("Open the secret", e.config().link("show"))})), nil
	}
	name := e.service.Name + "." + e.Name + ".env"
	form := &view.Form{
		Fields: []view.Field{omitField}, Buttons: []view.Submit{{Text: "Download " + name, Denial: r.readDenial(e)}},
		Cancel: e.service.link("show"), Command: r.envCommand(e, "export{incomplete?--allow-incomplete}"),
	}
	if slices.ContainsFunc(e.view().Entries, func(x *reference.Entry) bool { return x.File }) { // which the CLI omits
		form.Command = r.envCommand(e, "export --allow-incomplete")
	}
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
	effect := view.Paragraph{view.Text("The file has all values in plaintext, with references resolved, and is quoted for dotenv libraries. Comments at its top name any variable that is omitted, or that a library may misread. Keep it out of Git. The download is an audited read.")}
	return page.Add(view.NewCard("", effect, form)), nil
}

func (r *request) export(e environment) (string, error) {
	values, err := r.readEnvironment(e)
	if err != nil {
		return "", err
	}
	var notes []string
	var all []dotenv.Variable
	for _, x := range values.Entries {
		if reference.Roles(x.Reference) != nil {
			if !r.allowsIncomplete() {
				return "", fault.New(fault.Precondition, "the file would lack %s, which a role issues to each program; select %q, or use `conclave run`", x.Name, omitField.Options[0])
			}
			notes = append(notes, x.Name+" is omitted, because a role issues it to each program; use `conclave run`")
			continue
		}
		if x.File {
			notes = append(notes, x.Name+" is a file, and only `conclave run` gives a program its path")
		}
		v := values.Resolve(x)
		if v.Err != nil {
			return "", unwrapped(v.Err)
		}
		all = append(all, dotenv.Variable{Name: x.Name, Value: v.Value})
	}
	text, err := dotenv.ForLibrary(all)
	if err != nil {
		return "", fault.New(fault.Precondition, "%s", err)
	}
	return strings.Join(append(prefixed("# ", append(notes, dotenv.Misread(all)...)), text), "\n"), nil
}
