package web

import (
	"cmp"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// pageOfVariable returns the URL of a variable in the first environment that has it.
func (s service) pageOfVariable(name string) string {
	return s.preferred(func(e environment) bool { return e.variable(name) != nil }).link("inspect", "key", name)
}

// inspectVariablePage has the history and the readers only for a POST, because that reads values.
func inspectVariablePage(r *request, e environment) (*view.Page, error) {
	name := r.query.Get("key")
	if name == "" {
		return nil, fault.New(fault.Invalid, "the address has no variable")
	}
	if e.Readable && e.variable(name) != nil { // only this route has kinds and statuses
		assessed, err := r.assess(e)
		if err != nil {
			return nil, err
		}
		e.ServiceEnvironment = assessed
	}
	v, page, isOwn := e.variable(name), e.actionPage(name), e.view().Entry(name).Is(reference.FromService)
	page.Path, page.Badges = true, append(page.Badges, badge(v.GetStatus()))
	page.Actions = view.Cell{view.Button("Edit", e.link("variable", "key", name)).Unless(r.saveDenial(e)).If(isOwn), editInSet(e, v).If(v.GetSet() != "")}
	if isOwn && v.GetKind() != "setting" && v.From == nil {
		page.Actions = append(page.Actions, view.Button("Rotate", e.link("rotate", "key", name)).Unless(r.denial("update "+e.schedulePath(name))))
	}
	page.Add(r.environmentChips(e, "key", name))
	schedule, _ := r.scheduleOf(e, v) // a broken reference must not hide this page
	if v.GetStatus() == "leaked" {
		advice := "Revoke it at its issuer, and store a new one."
		if schedule.GetState().GetRotator() != "" {
			advice = "Rotate it, unless a rotation is in progress."
		}
		page.Add(view.Notice{Tone: view.Warn, Text: cmp.Or(v.GetProblem(), "This value has leaked. "+advice)})
	}
	columns := view.Columns{Side: []view.Block{r.aboutVariable(e, v)}}
	var err error
	switch {
	case r.action() != "inspect":
		card := view.NewCard("History and readers", view.Paragraph{view.Muted("Showing them is an audited read. Credentials stay hidden.")})
		card.Actions = view.Cell{view.Post("Show history and readers", r.here(), "inspect").Primary().Unless(r.readDenial(e))}
		columns.Main = []view.Block{card}
	case v == nil: // a removed variable has only a history
		columns.Main = r.historyOf(e, name)
	default:
		var d *conclavev1.VariableDetails
		d, err = read[conclavev1.VariableDetails](r, "sys/variables/"+e.app()+"/variables/"+name, nil)
		columns.Main = append(r.historyOf(e, name), r.audienceCard(d), r.placesCard(d), view.Notes(r.inTeamWords(d.Omitted)))
		schedule = d.Rotation
	}
	if card := r.scheduleCard(schedule); card != nil {
		columns.Main = slices.Insert(columns.Main, 0, card)
		s := schedule.State
		changesSoon := s.Step != "" && s.Failure == "" && (len(s.WaitingFor) == 0 || s.GetRollingOut())
		if changesSoon && !r.posted() {
			page.Poll = r.here()
		}
	}
	return page.Add(columns), err
}

func (r *request) aboutVariable(e environment, v *conclavev1.VariableInfo) view.Block {
	if v == nil {
		return view.NewCard("About", view.Paragraph{view.Muted(capitalize(cmp.Or(e.Unknown, "not set in "+e.Name)) + ".")})
	}
	card := view.NewCard("About", view.Facts{}.With("Value", view.Mono(v.GetSetting())).With("Kind", view.Cell{view.Text(labelOf(v.GetKind())), sourceOf(v).If(e.Readable), view.Tag("file").If(v.GetFile())}).
		With("Shared set", v.GetSet()).With("Overrides", v.GetOverrides()).With("Issued by", view.Mono(v.GetFrom())).
		With("First stored", view.Time(cmp.Or(v.Oldest, v.Changed))).With("Problem", v.GetProblem()).With("Note", v.GetNote()))
	if !e.Readable {
		card.Note = "Its kind and leak status are not shown, because you cannot read the values."
	}
	if r.writeDenial(e) != "" {
		return card
	}
	form := &view.Form{
		Action: r.here(), Buttons: []view.Submit{{Text: "Save note", Do: "note", Secondary: true}}, Command: r.envCommand(e, "annotate %s --note {note}", v.Name),
		Fields: []view.Field{{Name: "note", Label: "Edit the note", Value: v.GetNote(), Help: "Everyone who can see the name can read the note."}},
	}
	if r.action() != "inspect" {
		r.submit(form, func() error {
			_, err := r.send("write", "sys/variables/"+e.app()+"/annotate", fields{"variable": v.Name, "note": r.field("note")})
			return r.finish(err, r.here(), "Saved the note of %s.", v.Name)
		})
	}
	return card.Add(form)
}

func (r *request) historyOf(e environment, name string) (cards []view.Block) {
	history, err := read[conclavev1.VariableHistory](r, "sys/variables/"+e.app()+"/history", fields{"variable": name, "describe": true})
	if err != nil {
		return []view.Block{problem(err)}
	}
	for i, v := range history.Versions {
		cards = append(cards, r.versionCard(e, v, name, i == 0))
	}
	if cards == nil {
		cards = append(cards, view.NewCard("History", view.Empty{Title: "No changes found"}))
	}
	return append(cards, view.Notes(lines(capitalize(history.GetIncomplete()))))
}

func (r *request) audienceCard(d *conclavev1.VariableDetails) view.Block {
	t := view.NewTable("Name", "Host", "State", "Last seen").Or("No recorded readers", "", "")
	for i, x := range slices.Concat(d.Outdated, d.Readers) {
		state := view.Cell{view.Text(capitalize(x.State)), view.Badge(view.Warn, "Has an earlier value").If(i < len(d.Outdated)), badge("uncertain").If(x.Uncertain)}
		t.Add(r.term(cmp.Or(loginName(x.GetPerson()), clientName(x.Name)), cmp.Or(x.GetPerson(), x.Name)), x.Host, state, view.Time(x.Last))
	}
	t.Rows = slices.CompactFunc(t.Rows, func(a, b []view.Cell) bool { return slices.EqualFunc(a, b, slices.Equal) }) // each source has its own list
	return view.NewCard("Readers", t)
}

func (r *request) placesCard(d *conclavev1.VariableDetails) view.Block {
	t := view.NewTable("Relation", "Place", "Status")
	variable := func(service, environment, name string) view.Span {
		return view.Text(service + " (" + environment + ") " + name).To(link("services/inspect", "service", service, "env", environment, "key", name))
	}
	add := func(relation string, places []*conclavev1.VariablePlace) {
		for _, p := range places {
			place := view.Path(p.Path + "#" + p.Field)
			if p.Service != "" {
				place = variable(p.Service, p.Environment, p.Field)
			} else if r.onlyTeamRoles {
				if e, name, ok := r.variableAt(p.Path); ok {
					place = variable(e.service.id(), e.Name, name)
				}
			}
			t.Add(relation, place, view.Cell{badge(p.Status), view.Muted("Can be a coincidence").If(p.Guessable)})
		}
	}
	add("Stored in", d.Sources)
	for _, u := range d.Users {
		t.Add("Used by", variable(u.Service, u.Environment, u.Variable), "")
	}
	if d.HiddenUsers > 0 {
		t.Add("Used by", view.Muted("At least "+plural(d.HiddenUsers, "environment")+" that you cannot read"), "")
	}
	add("Copy", d.Copies)
	card := view.NewCard("Where the value is", t)
	if m := d.Leaked; m != nil {
		card.Add(view.Facts{}.With("Marked as leaked", view.Date(m.Time)).With("By", m.By).With("Incident", m.Incident))
	}
	return card
}
