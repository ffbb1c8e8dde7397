package web

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// editor keeps no draft: each request brings the edited rows, with the state that they began in.
type editor struct {
	*request
	env    environment
	layers *reference.Environment
	rows   []view.Variable
	// stored is one audited read. It has the text of each reference.
	stored func() (map[string]assignment, error)
}

// assignment is the JSON of a VariableValue.
type assignment struct {
	Name      string `json:"name"`
	Value     string `json:"value"`
	Reference bool   `json:"reference,omitempty"`
	MustBeNew bool   `json:"must_be_new,omitempty"`
	From      string `json:"from,omitempty"`
	File      *bool  `json:"file,omitempty"`
	KeepValue bool   `json:"keep_value,omitempty"`
	Renames   string `json:"renames,omitempty"`
}

const editCommand = "set NAME=VALUE --unset NAME"

func editorPage(r *request, e environment) (*view.Page, error) {
	page := r.serviceFrame(e.service).Add(variableChips(e.service, e.Name)).Add(warnings(r.addStatuses(e))...)
	other := r.term("", " or ${"+path.Join(e.Mount, e.service.Owner, "shared", e.Name)+"/NAME#FIELD}")
	page.Actions = view.Cell{view.Button("Download", e.link("download")).Unless(r.readDenial(e))}
	form := r.changeForm(e, r.envCommand(e, editCommand))
	form.MoreTitle, form.More = "Paste a .env file", append([]view.Field{envFileField, expandField, skipField}, form.More...)
	form.More[0].Required, form.MoreButton = false, view.Submit{Text: "Review the import", Do: "review"}
	if e.Version == 0 {
		form.MoreTitle += ", or set the sensitivity"
	}
	denial := r.saveDenial(e)
	help := view.Notes{
		"Enter moves to the next value, and Shift-Enter adds a line. Ctrl-Enter reviews, and then saves one version. Revealing is an audited read.",
		"A reference contains ${VARIABLE}" + other + "; add |url inside the braces for a URL.",
	}
	if denial != "" {
		help = view.Notes{"Revealing is an audited read."}
		form.Blocks = append(form.Blocks, view.Notice{Tone: view.Neutral, Text: "You cannot save changes. " + denial})
	}
	if e.Unknown != "" {
		form.Fields = append(form.Fields, view.Field{
			Control: view.Checks, Name: "replace", Label: "Existing variables", Options: []string{"Replace variables that exist"}, Help: "The names in " + e.Name + " are unknown: " + e.Unknown + ".",
		})
	}
	ed := &editor{request: r, env: e, layers: e.view()}
	ed.stored = sync.OnceValues(ed.readStored)
	if err := ed.loadRows(); err != nil {
		return nil, err
	}
	r.submit(form, func() error { return ed.act(form) })
	form.Blocks = append(form.Blocks, &view.Variables{
		Rows: ed.shownRows(), Shared: ed.sharedRows(), Roles: e.Roles, OffersRoles: len(e.Roles) > 0 || !r.onlyTeamRoles,
		Readable: e.Readable && len(e.Variables) > 0, ReadOnly: denial != "",
	})
	return page.Add(view.NewCard("", form), help), nil
}

// loadRows lists the present variables, with the posted rows in their place, and then the new rows.
func (ed *editor) loadRows() error {
	existing, added := map[string]view.Variable{}, map[int]view.Variable{}
	for _, name := range ed.layers.From(reference.FromService) {
		v := ed.layers.Entry(name).Info
		state := view.VariableState{Name: v.Name, Type: typeOf(v.Reference), File: v.GetFile()}
		if !strings.ContainsAny(v.GetSetting(), "\r\x00") { // a browser would change those
			state.Value = v.GetSetting()
		}
		existing[v.Name] = view.Variable{VariableState: state, Was: state}
	}
	for key := range ed.in.PostForm {
		id, isRow := strings.CutPrefix(key, "was.")
		if !isRow {
			continue
		}
		checked := func(name string) bool { return ed.field(name+"."+id) != "" }
		row := view.Variable{VariableState: view.VariableState{
			Name: ed.field("name." + id), Value: ed.text("value." + id), Type: ed.field("type." + id), Role: ed.field("role." + id),
			File: checked("file"), Empty: checked("empty"), CRLF: checked("crlf"), Remove: checked("remove"),
		}}
		switch i, err := strconv.Atoi(id); {
		case err != nil, json.Unmarshal([]byte(ed.text(key)), &row.Was) != nil:
			return fault.New(fault.Invalid, "the form is malformed; reload the page")
		case row.VariableState == row.Was && row.Value == "":
		case row.Was.Name != "":
			existing[row.Was.Name] = row
		case row.Name+row.Value+row.Role != "":
			added[i] = row
		}
	}
	ed.rows = append(byKey(existing), byKey(added)...)
	return nil
}

func byKey[K cmp.Ordered, V any](all map[K]V) (values []V) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		values = append(values, all[key])
	}
	return values
}

func typeOf(reference bool) string {
	if reference {
		return view.AsReference
	}
	return ""
}

// row returns the row with a name, which it adds if necessary.
func (ed *editor) row(name string) *view.Variable {
	i := slices.IndexFunc(ed.rows, func(row view.Variable) bool { return row.Name == name })
	if i < 0 {
		i, ed.rows = len(ed.rows), append(ed.rows, view.Variable{VariableState: view.VariableState{Name: name}})
	}
	return &ed.rows[i]
}

// shownRows ends with a blank row.
func (ed *editor) shownRows() []view.Variable {
	if name := ed.query.Get("key"); name != "" && !ed.posted() {
		ed.row(name).Focus = true
	}
	for i, row := range ed.rows {
		if v := ed.env.variable(row.Was.Name); v != nil {
			ed.rows[i].About = view.Cell{badge(v.GetStatus()), sourceOf(v).If(v.GetScheduled()), view.Tag("file").If(v.GetFile()), view.Muted(layerNote(v)), view.Muted(v.GetNote())}
			ed.rows[i].Setting = v.Setting != nil && *v.Setting == row.Was.Value
			if ed.rows[i].Placeholder = cmp.Or(v.GetFrom(), view.Masked().Text); v.GetEmpty() {
				ed.rows[i].Placeholder = "empty"
			}
		}
	}
	return append(ed.rows, view.Variable{Focus: ed.query.Has("add") && !ed.posted()})
}

// sharedRows lists the variables of sets that no row overrides.
func (ed *editor) sharedRows() (all []view.SharedVariable) {
	hasRow := map[string]bool{}
	for _, row := range ed.rows {
		hasRow[row.Name] = true
	}
	for _, x := range ed.layers.Entries {
		if x.Set() == "" || hasRow[x.Name] {
			continue
		}
		value := view.Masked()
		if v := x.Info; v.Setting != nil {
			value = view.Setting(*v.Setting)
		} else if v.GetEmpty() || v.From != nil {
			value = view.Muted(cmp.Or(v.GetFrom(), "empty"))
		}
		all = append(all, view.SharedVariable{
			Name: x.Name, Value: view.Cell{value, view.Tag("file").If(x.File), badge(x.Info.GetStatus()), view.Detail(layerNote(x.Info)), view.Detail(x.Info.GetNote())},
			Edit: editInSet(ed.env, x.Info),
		})
	}
	return all
}

func (ed *editor) act(form *view.Form) error {
	if name, ok := strings.CutPrefix(ed.action(), "reveal:"); ok {
		return ed.reveal(name)
	}
	if name, ok := strings.CutPrefix(ed.action(), "override:"); ok {
		ed.row(name).Focus = true
		return nil
	}
	if ed.field(envFileField.Name) != "" {
		if len(ed.edited()) > 0 {
			return fault.New(fault.Invalid, "a pasted file is a change of its own; save or undo the edited rows first, or clear the file")
		}
		return ed.reviewImport(ed.env, form, ed.env.link("variable"))
	}
	c, err := ed.change()
	if err != nil {
		return err
	}
	c.warnings, ed.frame.Warnings = append(ed.frame.Warnings, c.warnings...), nil // the top of the page can be out of sight
	if rows := ed.edited(); len(rows) == 1 && rows[0].Was.Name != "" {
		renamed := rows[0].Was
		renamed.Name = rows[0].Name
		if renamed == rows[0].VariableState {
			form.Command = strings.Replace(form.Command, ed.envCommand(ed.env, editCommand), ed.envCommand(ed.env, "rename %s %s", rows[0].Was.Name, renamed.Name), 1)
		}
	}
	return ed.reviewAndSave(ed.env, form, c)
}

func (ed *editor) readStored() (map[string]assignment, error) {
	out, err := ed.readConfig(ed.env)
	if err != nil {
		return nil, err
	}
	all := map[string]assignment{}
	for name, value := range dotenv.Fields(out.Value.GetObject()) {
		all[name] = assignment{Value: value}
	}
	for name, text := range client.SecretOf(ed.env.Path, out).References() {
		all[name] = assignment{Value: text, Reference: true}
	}
	return all, nil
}

// editable returns a value as a text area holds it. It is not ok if a browser would change it.
func editable(value string) (text string, crlf, ok bool) {
	text = strings.ReplaceAll(value, "\r\n", "\n")
	crlf = text != value
	return text, crlf, !strings.ContainsAny(text, "\r\x00") && (!crlf || strings.ReplaceAll(text, "\n", "\r\n") == value)
}

// reveal fills in one stored value, or all for "". It replaces nothing that the person has entered.
func (ed *editor) reveal(name string) error {
	stored, err := ed.stored()
	for i := range ed.rows {
		row := &ed.rows[i]
		v, exists := stored[row.Was.Name]
		if !exists || name != "" && name != row.Was.Name || row.Value != row.Was.Value || row.Empty || row.Type != typeOf(v.Reference) {
			continue
		}
		if text, crlf, ok := editable(v.Value); ok {
			row.Value, row.Was.Value, row.CRLF, row.Was.CRLF, row.Focus = text, text, crlf, crlf, name != ""
		} else {
			err = fault.New(fault.Precondition, "a browser would change the line breaks of %s; enter a new value, or use '%s'", row.Was.Name, ed.envCommand(ed.env, "set %s", row.Was.Name))
		}
	}
	return err
}

func (ed *editor) edited() []view.Variable {
	return slices.DeleteFunc(slices.Clone(ed.rows), func(row view.Variable) bool { return row.VariableState == row.Was })
}

// change has only the edited rows.
func (ed *editor) change() (change, error) {
	c, set, unset := change{next: ed.env.link("variable")}, map[string]assignment{}, map[string]string{}
	edited := ed.edited()
	if len(edited) == 0 {
		return c, fault.New(fault.Invalid, "nothing was edited; enter a value, or add a variable")
	}
	var typed []view.VariableState
	for _, row := range edited {
		typed = append(typed, row.Was, row.VariableState)
		if (row.Remove || row.Name != row.Was.Name) && ed.layers.Entry(row.Was.Name).Is(reference.FromService) {
			unset[row.Was.Name] = row.Was.Name
		}
	}
	for _, row := range slices.DeleteFunc(edited, func(row view.Variable) bool { return row.Remove }) {
		v, err := ed.assignmentOf(row)
		if err != nil {
			return c, err
		}
		replaces := row.Name != row.Was.Name && ed.layers.Entry(row.Name).Is(reference.FromService) && unset[row.Name] == ""
		if _, twice := set[row.Name]; twice || replaces && row.Was.Name != "" {
			return c, fault.New(fault.AlreadyExists, "two rows have the name %s; rename or delete one", row.Name)
		}
		warn := func(applies bool, text string) {
			if applies {
				c.warnings = append(c.warnings, row.Name+" "+text)
			}
		}
		trimmed := strings.TrimSpace(row.Value)
		warn(replaces, "already exists, and the new row replaces it.")
		warn(trimmed != row.Value && !strings.Contains(trimmed, "\n"), "starts or ends with a space or line break, which is stored as you entered it.")
		warn(row.Type == "" && (strings.Contains(row.Value, "${") || row.Was.Type != "" && strings.Contains(v.Value, "${")), "contains ${, which only the type Reference resolves.")
		if advice := capitalize(dotenv.Encrypted([]byte(row.Name + "=" + row.Value))); advice != "" && !slices.Contains(slices.Concat(ed.frame.Warnings, c.warnings), advice) {
			c.warnings = append(c.warnings, advice)
		}
		set[row.Name] = v
		delete(unset, row.Name)
	}
	c.in, c.typed = fields{"set": byKey(set), "unset": byKey(unset)}, typed
	c.done = len(set)+len(unset) == 0
	return c, nil
}

func (ed *editor) assignmentOf(row view.Variable) (assignment, error) {
	v := assignment{Name: row.Name, Value: row.Value, Reference: row.Type == view.AsReference, MustBeNew: ed.env.Unknown != "" && ed.field("replace") == ""}
	if row.CRLF {
		v.Value = strings.ReplaceAll(v.Value, "\n", "\r\n")
	}
	renamed := row.Name != row.Was.Name
	if renamed && ed.layers.Entry(row.Was.Name).Is(reference.FromService) {
		v.Renames = row.Was.Name
	}
	if row.File != row.Was.File || renamed && row.Was.Name != "" && row.File != ed.env.variable(row.Name).GetFile() {
		v.File = &row.File
	}
	changesNameOrFile := v.Renames != "" || !renamed && v.File != nil
	switch {
	case row.Name == "":
		return v, fault.New(fault.Invalid, "a row has no name; enter one, or undo the row")
	case row.Type == view.AsRole:
		if v.From = row.Role; v.From == "" {
			return v, fault.New(fault.Invalid, "enter the role that issues %s, such as database/creds/%s.%s.NAME", row.Name, ed.env.service.Owner, ed.env.Name)
		}
	case row.Empty && row.Value != "", !row.Empty && row.Value == "" && row.Was.Name == "":
		return v, fault.New(fault.Invalid, `either enter a value for %s, or select "Store an empty value" in its options`, row.Name)
	case v.Reference && row.Value != "" && !strings.Contains(row.Value, "${"):
		return v, fault.New(fault.Invalid, "%s has the type Reference, but no ${...}; select the type Text to store this value", row.Name)
	case row.Empty, row.Value != "", row.Was.Value != "": // the person has entered the value, or has cleared the revealed one
	case row.Type == row.Was.Type && changesNameOrFile:
		v.KeepValue, v.Reference = true, false
	default:
		stored, err := ed.stored()
		old, exists := stored[row.Was.Name]
		if v.Value = old.Value; !exists {
			return v, cmp.Or[error](err, fault.New(fault.Conflict, "somebody else has deleted %s; enter a value, or undo the row", row.Was.Name))
		}
		if row.Type == row.Was.Type {
			v.Reference = old.Reference
		}
	}
	return v, nil
}
