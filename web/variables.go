package web

import (
	"cmp"
	"encoding/json"
	"errors"
	"strings"

	"github.com/dustin/go-humanize/english"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// gridPage shows a service's variables by environment.
func gridPage(r *request, s service) (_ *view.Page, err error) {
	columns := []string{"Variable"}
	for _, e := range s.Environments {
		columns = append(columns, e.Name)
	}
	var revealed string
	switch r.action() {
	case "compare":
		s.ServiceVariables, err = read[conclavev1.ServiceVariables](r, "sys/variables/"+s.id(), fields{"compare": columns[1:]})
	case "reveal", "copy":
		revealed, err = r.selectedValue(s)
	}
	switch {
	case err != nil:
		return nil, err
	case r.action() == "copy":
		r.w.Header().Set("Content-Type", "application/json")
		return nil, json.NewEncoder(r.w).Encode(revealed)
	case r.action() == "reveal":
		r.revealing()
	}
	t := view.NewTable(columns...).Or("No variables yet", "Add one, or import a .env file.", r.envCommand(s.environments()[0], "import .env"))
	var unchecked []string
	for i, e := range s.environments() {
		unchecked = append(unchecked, r.addStatuses(e)...)
		t.Columns[i+1].Production, t.Columns[i+1].Unused = isProduction(e.Name), e.isUnused()
	}
	gaps := 0
	for _, name := range s.names() {
		row := []any{view.Cell{view.Path(name).To(s.pageOfVariable(name)), view.Detail(s.noteOf(name))}}
		for _, e := range s.environments() {
			switch v := e.variable(name); {
			case v != nil:
				row = append(row, r.variableCell(e, v, revealed))
			case e.Unknown != "":
				row = append(row, badge("unknown"))
			case e.isUnused():
				row = append(row, r.gapCell(e, name))
			default:
				row, gaps = append(row, r.gapCell(e, name)), gaps+1
			}
		}
		t.Add(row...)
	}
	t.Grid, t.Summary = true, plural(len(t.Rows), "variable")+", "+plural(gaps, "gap")
	for _, name := range s.sets() {
		row := []any{view.Cell{view.Path(name).To(link("services/show", "service", name)), view.Detail("Shared set")}}
		for _, e := range s.environments() {
			v := e.variable(name)
			row = append(row, view.Cell{view.Muted("Included").If(v != nil), badge(v.GetStatus()), view.Muted("Not included").If(v == nil && e.Unknown == "" && !e.isUnused())})
		}
		t.Add(row...)
	}
	card := view.NewCard("Variables", t)
	card.Actions = view.Cell{view.Post("Compare values", s.link("show"), "compare").If(len(t.Rows) > 0 && len(s.Environments) > 1)}
	page := r.serviceFrame(s).Add(variableChips(s, "")).Add(warnings(unchecked)...).Add(s.failedRollouts()...).
		Add(card, r.unreadable(s), append(s.unknowns(), "Credentials stay hidden. Revealing or comparing them is an audited read."))
	page.Actions = r.gridActions(s)
	return page, nil
}

// noteOf returns the first note that a variable has in any environment.
func (s service) noteOf(name string) (note string) {
	for _, e := range s.environments() {
		note = cmp.Or(note, e.variable(name).GetNote())
	}
	return note
}

// layerNote says where a variable comes from, unless it is simply the service's own.
func layerNote(v *conclavev1.VariableInfo) string {
	if v.Set != nil {
		return "From " + *v.Set
	}
	if v.Overrides != nil {
		return "Overrides " + *v.Overrides
	}
	return ""
}

func editInSet(e environment, v *conclavev1.VariableInfo) view.Span {
	return view.Button("Edit in set", link("services/variable", "service", v.GetSet(), "env", e.Name, "key", v.GetName())).About(v.GetName() + " in " + e.Name)
}

// unreadable says which environments show only names.
func (r *request) unreadable(s service) view.Block {
	var names []string
	var request view.Span
	for _, e := range s.environments() {
		if !e.Readable && e.Unknown == "" {
			names, request = append(names, e.Name), cmp.Or(r.requestRoleButton(e), request)
		}
	}
	if names == nil {
		return nil
	}
	return view.Notice{Tone: view.Neutral, Text: "In " + english.WordSeries(names, "and") + ", you see which variables are set, but not their values or leaks.", Actions: view.Cell{request}}
}

// addStatuses asks a readable environment, because the service's route resolves no variables.
func (r *request) addStatuses(e environment) (unchecked []string) {
	if !e.Readable || e.Unknown != "" {
		return nil
	}
	assessed, err := r.assess(e)
	if err != nil {
		return []string{"Settings, leaks and empty values in " + e.Name + " are not shown. " + explain(err)}
	}
	e.Roles, e.Rollout = assessed.Roles, assessed.Rollout
	for _, a := range assessed.Variables {
		if v := e.variable(a.Name); v != nil {
			v.Status, v.Empty, v.Setting, v.Scheduled = a.Status, a.Empty, a.Setting, a.Scheduled
		}
	}
	return nil
}

// assess reads the kinds, statuses and settings of a readable environment.
func (r *request) assess(e environment) (*conclavev1.ServiceEnvironment, error) {
	return read[conclavev1.ServiceEnvironment](r, "sys/variables/"+e.app()+"/settings", nil)
}

func (r *request) gridActions(s service) view.Cell {
	source, target := s.preferred(environment.GetReadable), s.preferred(environment.GetWritable)
	next := s.preferred(func(e environment) bool { return e.Name != source.Name && r.saveDenial(e) == "" })
	return view.Cell{
		view.Button("Download", source.link("download")).Unless(r.readDenial(source)),
		view.Button("Import .env", target.link("import")).Unless(r.saveDenial(target)),
		view.Button("Promote", next.link("promote", "from", source.Name)).If(next.Name != source.Name && r.saveDenial(next) == ""),
		view.Button("Add variable", target.link("variable", "add", "1")).Primary().Unless(r.saveDenial(target)),
	}
}

func (r *request) variableCell(e environment, v *conclavev1.VariableInfo, revealed string) view.Cell {
	about, target := v.Name+" in "+e.Name, e.link("show", "key", v.Name)
	edit := view.Button("Edit", e.link("variable", "key", v.Name)).About(about).Quiet().If(r.saveDenial(e) == "")
	if v.Set != nil {
		edit = editInSet(e, v).Quiet()
	}
	origin := view.Detail(layerNote(v))
	if r.action() == "reveal" && r.query.Get("env") == e.Name && r.query.Get("key") == v.Name {
		return view.Cell{view.Revealed(revealed), badge(v.GetStatus()), view.Post("Copy", target, "copy").Copying().About(about), edit, origin}
	}
	if v.Setting != nil {
		return view.Cell{view.Setting(*v.Setting), e.stateOf(v), edit, origin}
	}
	reveal := view.Post("Reveal", target, "reveal").Quiet()
	if r.readNeedsApproval(e) {
		reveal = view.Button("Open the secret", e.config().link("show"))
	}
	if v.GetFrom() != "" { // only a program receives a value
		reveal = view.Muted(v.GetFrom())
	}
	state := e.stateOf(v)
	return view.Cell{
		view.Dots().If(state.Text == ""), state, view.Tag("file").If(v.GetFile()), badge(v.GetStatus()),
		view.Time(v.Changed).If(v.GetStatus() == "overdue" || v.GetStatus() == "due"), reveal.About(about).If(r.readDenial(e) == ""), edit, origin,
	}
}

// stateOf says "Different" only if the value was compared with another one. It is empty for a
// variable that is simply set.
func (e environment) stateOf(v *conclavev1.VariableInfo) view.Span {
	var same []string
	compared := false
	for _, other := range e.service.environments() {
		if theirs := other.variable(v.Name).GetSameAs(); other.Name != e.Name && theirs != "" && v.SameAs != "" {
			if compared = true; theirs == v.SameAs {
				same = append(same, other.Name)
			}
		}
	}
	switch {
	case v.GetEmpty():
		return view.Badge(view.Warn, "Empty")
	case len(same) > 1 && len(same) == len(e.service.Environments)-1:
		return view.Badge(view.Warn, "Same in all")
	case len(same) > 0:
		return view.Badge(view.Warn, "Same as "+strings.Join(same, ", "))
	case compared:
		return view.Badge(view.Good, "Different")
	case v.GetFrom() != "":
		return view.Badge(view.Neutral, "Short-lived")
	}
	return sourceOf(v).If(e.Readable) // otherwise a schedule would look like a reference
}

// sourceOf is empty for a variable that stores its value itself.
func sourceOf(v *conclavev1.VariableInfo) view.Span {
	if v.GetScheduled() {
		return view.Badge(view.Neutral, "Rotated")
	}
	return badge("reference").If(v.Reference)
}

// gapCell offers a promotion from the nearest earlier environment that has the variable.
func (r *request) gapCell(e environment, name string) view.Cell {
	missing := view.Badge(view.Neutral, "Missing").If(!e.isUnused())
	if r.saveDenial(e) != "" {
		return view.Cell{missing}
	}
	from := ""
	for _, other := range e.service.environments() {
		if other.Name == e.Name {
			break
		}
		if v := other.variable(name); other.Readable && v != nil && v.Set == nil {
			from = other.Name
		}
	}
	return view.Cell{
		missing,
		view.Button("Promote", e.link("promote", "from", from, "key", name)).About(name + " to " + e.Name).Quiet().If(from != ""),
		view.Button("Add", e.link("variable", "key", name)).About(name + " to " + e.Name).Quiet(),
	}
}

var errNoVariable = fault.New(fault.NotFound, "the variable no longer exists; reload the page")

// selectedValue reads the variable that the URL names, and no targets of other references.
func (r *request) selectedValue(s service) (string, error) {
	e, err := s.environment(r.query.Get("env"))
	if err != nil {
		return "", err
	}
	values, err := r.readEnvironment(e)
	if err != nil {
		return "", err
	}
	x := values.Entry(r.query.Get("key"))
	if x == nil {
		return "", errNoVariable
	}
	v := values.Resolve(x)
	return v.Value, unwrapped(v.Err)
}

// readEnvironment returns the view of an environment with its stored values.
func (r *request) readEnvironment(e environment) (*reference.Environment, error) {
	out, err := r.readConfig(e)
	if err != nil {
		return nil, err
	}
	values := reference.EnvironmentOf(reference.Place{Mount: e.Mount, Path: e.Path}, reference.Layers{Service: reference.ContentOf(out)}, r.readPlace)
	return values, unwrapped(values.Sets.Failure())
}

func (r *request) readPlace(p reference.Place) (reference.Content, error) {
	if p.Issued() {
		return reference.Content{}, errors.New("the role issues credentials only to running programs; use `conclave run`")
	}
	if !p.Static {
		out, err := r.get(&secret{mount: p.Mount, name: p.Path}, 0)
		return reference.ContentOf(out), err
	}
	out, err := r.send("read", p.String(), nil)
	if err != nil {
		return reference.Content{}, err
	}
	return reference.Content{Fields: dotenv.Fields(out.Output)}, nil
}

// unwrapped keeps the whole text of a resolver's error. The fault in it names no variable.
func unwrapped(err error) error {
	if err == nil {
		return nil
	}
	return fault.New(fault.Precondition, "%s", err)
}
