package web

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/textfile"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const mergeOption, expandOption = "Update an existing secret", "Expand $NAME from earlier lines"

func importPage(r *request) (*view.Page, error) {
	form := &view.Form{
		Fields: []view.Field{
			r.pathField(),
			envFileField,
			{
				Control: view.Checks, Name: "options", Label: "Options", Options: []string{mergeOption, expandOption},
				Help: "An update replaces the fields that the file names, and keeps the others.",
			},
			attemptField(),
		},
		More: labelFields(nil), Buttons: []view.Submit{{Text: "Import"}}, Cancel: "secrets",
	}
	page := &view.Page{Title: "Import a .env file", Lead: "Each variable becomes a field of one secret.", Crumbs: crumb("Secrets", "secrets")}
	return page.Add(view.NewCard("", r.submit(form, r.importVariables)), view.Notes{"In the CLI, env import merges a file into a service's variables, and kv patch changes single fields of any secret."}), nil
}

var envFileField = view.Field{Control: view.File, Name: "file", Label: "Variables", Placeholder: "Paste NAME=value lines, or drop a .env file here", Required: true}

func (r *request) envFile() (text []byte, expand bool) {
	return textfile.UTF8([]byte(r.text("file"))), slices.Contains(r.in.PostForm["options"], expandOption)
}

func notImported(cause error) error {
	return fault.New(fault.Invalid, "nothing was imported:\n%s", strings.ReplaceAll(cause.Error(), "pass --expand", "select Expand"))
}

func (r *request) importVariables() error {
	text, expand := r.envFile()
	if advice := dotenv.Encrypted(text); advice != "" {
		return notImported(errors.New(advice))
	}
	variables, warnings, err := dotenv.Parse(string(text), expand)
	if err != nil {
		return notImported(err)
	}
	if len(variables) == 0 {
		return fault.New(fault.Invalid, "the file has no variables")
	}
	r.warn(warnings)
	values := changes{}
	for _, v := range variables {
		values[v.Name] = encode(v.Value)
	}
	s, err := r.target()
	if err != nil {
		return err
	}
	var current *conclavev1.Version
	if slices.Contains(r.in.PostForm["options"], mergeOption) {
		if err = r.describe(s); err == nil {
			current, err = r.latest(s)
		}
		if unlessMissing(err) != nil {
			return err
		}
	}
	labels := r.changedLabels()
	if err = r.save(s, current.GetVersion(), values, labels); errors.Is(err, errNoClass) {
		labels = cmp.Or(labels, new(conclavev1.Metadata))
		labels.Class = conclavev1.Class_CLASS_VARIABLES.Enum()
		err = r.save(s, current.GetVersion(), values, labels)
	}
	if fault.Is(err, fault.Conflict) && current == nil {
		return fault.New(fault.AlreadyExists, "a secret already exists at this path; select %q, or choose another path", mergeOption)
	}
	return err
}
