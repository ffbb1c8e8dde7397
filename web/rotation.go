package web

import (
	"cmp"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// rotationLists are the lists of the Rotation page. The first is the default.
var rotationLists = []struct {
	title, statuses, note string
	tone                  view.Tone
}{
	{"Overdue", "overdue", "Past their rotation date", view.Bad},
	{"Failed", "failed", "The last attempt failed", view.Bad},
	{"In grace period", "grace", "The old value is still valid", view.Warn},
	{"Exceptions", "exempt,exception-requested", "Approved or requested", ""},
}

func rotationPage(r *request) (*view.Page, error) {
	all, err := r.find("", "path", 1)
	if err != nil {
		return nil, err
	}
	query := cmp.Or(r.query.Get("q"), "is:overdue")
	title, tiles := strings.Replace(query, "due:", "Due on ", 1), view.Tiles{}
	for _, l := range rotationLists {
		var n uint32
		for status := range strings.SplitSeq(l.statuses, ",") {
			n += all.Statuses[status]
		}
		if tiles = append(tiles, tile(l.title, n, l.tone, l.note, link("rotation", "q", "is:"+l.statuses))); query == "is:"+l.statuses {
			title = l.title
		}
	}
	found, err := r.findPage(query, "due")
	t := view.NewTable("Secret", "Owner", "Due", "Status").Or("None", "No secret that you can see is in this list.", "")
	for _, c := range found.Credentials {
		t.Add(nameOf(c).To(link("rotation/show", "path", c.Path)), c.Owner, view.Time(c.Due), statusOf(c.Statuses))
	}
	page := &view.Page{Title: "Rotation", Lead: "What changes when.", Actions: r.creating("New policy", "sys/rotation/policies/{name}")}
	return page.Add(tiles, view.NewCard(title, r.paged(t, found.GetNextAfter())), view.Columns{
		Main: []view.Block{&view.Card{Title: "Calendar", Note: "Due dates in UTC", Blocks: []view.Block{calendarOf(all)}}},
		Side: []view.Block{r.rotationPoliciesCard()},
	}, view.Notes(all.NotCovered)), err
}

func calendarOf(found *conclavev1.FindResponse) (days view.Calendar) {
	const weeks = 6
	today := found.Time.AsTime()
	sinceMonday := (int(today.Weekday()) + 6) % 7
	for offset := -sinceMonday; len(days) < 7*weeks; offset++ {
		date := today.AddDate(0, 0, offset)
		d := view.Day{Date: date.Format("2"), Past: offset < 0, Today: offset == 0, Href: link("rotation", "q", "due:"+date.Format(time.DateOnly))}
		if date.Day() == 1 || len(days) == 0 {
			d.Date = date.Format("Jan 2")
		}
		if offset >= 0 {
			d.Count = int(found.DueByDay[offset])
		}
		days = append(days, d)
	}
	return days
}

func (r *request) rotationPoliciesCard() view.Block {
	const path, shown = "sys/rotation/policies", 8
	return r.card("Policies", "list "+path, func(c *view.Card) error {
		out, err := list[names](r, path, fields{"limit": shown})
		r.prefetch(prefixed("read "+path+"/", out.Keys)...)
		for _, name := range out.Keys {
			item := view.Item{Title: view.Cell{view.Text(name).To(link("mounts/object", "path", path+"/"+name))}}
			if r.may("read " + path + "/" + name) {
				p, err := read[conclavev1.RotationPolicy](r, path+"/"+name, nil)
				if err != nil {
					return err
				}
				item.Detail = strings.Join(strings.Fields(strings.Join([]string{p.Path, p.Class, p.Owner, p.Environment, p.Sensitivity}, " ")), " · ")
				item.Aside = view.Cell{view.Muted(duration(p.MaxAgeSeconds)).If(p.MaxAgeSeconds > 0), view.Tag(cmp.Or(p.Rotator, "manual"))}
			}
			c.Add(view.Items{item})
		}
		if c.Actions = (view.Cell{view.Button("All", link("mounts/list", "path", path)).If(out.Next != "")}); len(out.Keys) == 0 && err == nil {
			c.Add(view.Empty{Title: "No rotation policies", Text: "A policy sets a maximum age.", Command: r.command("rotation policy keys class=api-key max_age=90d")})
		}
		return err
	})
}

// overdueFields is nil unless the person can read an overdue secret.
func (r *request) overdueFields(s *conclavev1.RotationState) view.Block {
	route := "sys/rotation/why/" + s.Path
	if !slices.Contains(s.Notes, "overdue") || !r.may("read "+route) {
		return nil
	}
	why, err := read[conclavev1.RotationWhy](r, route, nil)
	if err != nil {
		return problem(err)
	}
	if len(why.OverdueVariables) == 0 {
		return nil
	}
	return view.Notice{Tone: view.Warn, Text: "Overdue: " + strings.Join(why.OverdueVariables, ", ") + ". The secret is as old as its oldest field."}
}

func (r *request) rotationFacts(s *conclavev1.RotationState) view.Facts {
	statuses := each(s.Notes, badge)
	if r.onlyTeamRoles {
		statuses = statusOf(s.Notes)
	}
	return view.Facts{}.With("Status", statuses).With("Policy", r.term("", s.Policy)).With("Last changed", view.Time(cmp.Or(s.Oldest, s.Rotated))).
		With("Due", view.Time(s.Due)).With("Next automatic rotation", view.Time(s.Planned)).With("Expires", view.Time(s.Expires)).
		With(r.term("Rotated with", "Rotator"), s.GetRotator()).With("Last proof", proofOf(s)).
		With("Returning to", s.GetReturningTo()).With("Step", s.Step).With("Old value valid until", view.Date(s.FormerUntil)).With("Waiting for", each(s.WaitingFor, view.Detail)).With("Failure", s.Failure).
		With("Obstacle", s.Obstacle).With("Warning", s.Warning).With("Paused because", s.Pause.GetReason()).With("Exception", s.Exception.GetReason())
}

// impact starts a page about the rotation of the credential that the URL names.
func (r *request) impact(title string) (*view.Page, *conclavev1.RotationImpact, error) {
	path := r.query.Get("path")
	impact, err := read[conclavev1.RotationImpact](r, "sys/rotation/impact/"+path, nil)
	return &view.Page{Title: title, Crumbs: append(crumb("Rotation", "rotation"), crumb(path, pageOf(impact.State.GetKind(), path))...)}, impact, err
}

// consumersCard marks the readers that have an older version, which only sys/readers can tell.
func (r *request) consumersCard(impact *conclavev1.RotationImpact) view.Block {
	if s, err := r.locate(impact.State.Path); err == nil && s.versioned {
		return r.readersCard("Consumers", s)
	}
	t := r.readerTable(impact.Readers[:min(len(impact.Readers), pageSize)], nil, 0)
	t.Summary = plural(len(impact.Readers), "reader")
	return view.NewCard("Consumers", t)
}

// changeDenial also checks the permission to write a secret, which the routes of rotation require.
func (r *request) changeDenial(route, path string) string {
	checks := []string{"update sys/rotation/" + route + "/" + path}
	if s, err := r.locate(path); err == nil && s.versioned {
		checks = append(checks, s.check("update", "data"))
	}
	return r.denial(checks...)
}

func rotationStatePage(r *request) (*view.Page, error) {
	page, impact, err := r.impact("Rotation status")
	if err != nil {
		return nil, err
	}
	s := impact.State
	exception := view.Button("Review the exception", link("rotation/exception", "path", s.Path))
	if s.Exception == nil {
		exception.Text, exception.Denial = "Request an exception", r.changeDenial("exceptions", s.Path)
	}
	denial := r.changeDenial("rotate", s.Path)
	enter := view.Button("Enter a new value", link("secrets/edit", "path", s.Path)).If(s.Kind == "secret" && denial == "")
	rotate := view.Button("Rotate now", link("rotation/rotate", "path", s.Path)).Unless(denial)
	if s.Kind == "secret" && s.Planned == nil {
		page.Actions = view.Cell{exception, rotate, enter.Primary()}
	} else {
		page.Actions = view.Cell{exception, enter, rotate.Primary()}
	}
	return page.Add(r.overdueFields(s), view.Columns{Main: []view.Block{r.consumersCard(impact)}, Side: []view.Block{view.NewCard("Schedule", r.rotationFacts(s))}}), nil
}

func rotatePage(r *request) (*view.Page, error) {
	const leaked = "It has leaked: mark it as compromised, and allow no grace period"
	page, impact, err := r.impact("Rotate now")
	if err != nil {
		return nil, err
	}
	path := impact.State.Path
	form := &view.Form{
		Fields:  []view.Field{{Control: view.Checks, Name: "compromised", Label: "Current value", Options: []string{leaked}}},
		Buttons: []view.Submit{{Text: "Rotate", Danger: true}}, Cancel: link("rotation/show", "path", path), Command: r.command("rotation now %s", path),
	}
	if r.query.Has("compromised") {
		form.Fields[0].Checked, form.Command = []string{leaked}, form.Command+" --compromised"
	}
	r.submit(form, func() error {
		err := r.write("sys/rotation/rotate/"+path, fields{"compromised": r.field("compromised") != ""})
		return r.finish(err, form.Cancel, "Sent the request for %s. Its status shows whether the value has changed.", path)
	})
	card := view.NewCard("")
	for _, advice := range impact.Advice {
		card.Add(view.Paragraph{view.Text(capitalize(advice))})
	}
	return page.Add(r.consumersCard(impact), card.Add(form)), nil
}

func exceptionPage(r *request) (*view.Page, error) {
	page, impact, err := r.impact("Rotation exception")
	if err != nil {
		return nil, err
	}
	s := impact.State
	path := "sys/rotation/exceptions/" + s.Path
	page.Lead = "An exception suspends the rotation policy for this secret, once a second person approves it."
	if s.Exception != nil {
		return page.Add(r.waiverCard("exception", s.Exception, path, "sys/rotation/approve/"+s.Path, r.command("approval approve --kind rotation %s", s.Path))), nil
	}
	form := &view.Form{
		Fields: waiverFields(), Buttons: []view.Submit{{Text: "Request exception"}}, Cancel: link("rotation/show", "path", s.Path),
		Command: r.command("rotation except %s --reason {reason} --until {until}", s.Path),
	}
	r.submit(form, func() error {
		return r.finish(r.requestWaiver(path), r.here(), "Requested an exception for %s.", s.Path)
	})
	return page.Add(view.NewCard("", form)), nil
}
