package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	leaked "github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// maxSummarized bounds the findings that counts and charts are made from.
const maxSummarized = 2000

func (r *request) findings() (*conclavev1.Findings, error) {
	if r.reported != nil {
		return r.reported, nil
	}
	out, err := read[conclavev1.Findings](r, "sys/findings", fields{"state": "all", "limit": maxSummarized})
	if err == nil {
		r.reported = out
	}
	return out, err
}

func isOpen(f *conclavev1.Finding) bool { return f.Leak != "closed" && f.State != "accepted" }

func findingBadges(f *conclavev1.Finding) view.Cell {
	if f.Leak == "closed" && (f.Closure != nil || len(f.Matches) == 0) {
		return view.Cell{badge(f.State), view.Muted("Stated closed, not verified")}
	}
	return view.Cell{badge(f.State), view.Badge(toneOf(f.Leak), "Leak "+f.Leak).If(f.Leak != "" && f.Leak != "unknown")}
}

func findingLink(f *conclavev1.Finding) string { return link("findings/show", "id", f.Id) }

// placeOf returns the ID if the person may not know the place.
func placeOf(f *conclavev1.Finding) string {
	if line := f.Place.GetLine(); line > 0 {
		return fmt.Sprintf("%s:%d", f.Place.Path, line)
	}
	return cmp.Or(f.Place.GetPath(), f.Id)
}

// findingItems puts the live findings first.
func findingItems(all []*conclavev1.Finding) view.Items {
	var live, others view.Items
	for _, f := range all {
		item := view.Item{Tone: toneOf(f.State), Title: view.Cell{view.Path(placeOf(f)).To(findingLink(f))}, Aside: view.Cell{view.Muted(f.Source), badge(f.State)}}
		if f.State == "live" {
			live = append(live, item)
		} else {
			others = append(others, item)
		}
	}
	return append(live, others...)[:min(len(all), overviewLines)]
}

func findingsPage(r *request) (*view.Page, error) {
	all, err := r.findings()
	if err != nil {
		return nil, err
	}
	in, chips := r.paging(), view.Chips{}
	in["state"], in["source"] = r.query.Get("state"), r.query.Get("source")
	for _, state := range []string{"", "live", "outdated", "unmanaged", "accepted", "gone"} {
		chips = append(chips, view.Link{Text: labelOf(cmp.Or(state, "unresolved")), Href: r.here("state", state, "after", ""), Current: in["state"] == state})
	}
	if source := r.query.Get("source"); source != "" {
		chips = append(chips, view.Link{Text: source + " ×", Href: r.here("source", "", "after", ""), Current: true})
	}
	selected, err := read[conclavev1.Findings](r, "sys/findings", in)
	t := view.NewTable("Place", "Source", "Owner", "Class", "First seen", "Status").
		Or("No findings", "Scanners report the secrets that they find in repositories, on hosts and in images.", r.command("scan --report SOURCE"))
	for _, f := range selected.Findings {
		t.Add(view.Path(placeOf(f)).To(findingLink(f)), f.Source, f.Owner, view.Muted(f.Class), view.Time(f.FirstSeen), findingBadges(f))
	}
	page, trend := &view.Page{Title: "Findings", Lead: "Secrets that are still outside Conclave."}, view.NewCard("Findings present, by week", trendOf(all.Findings))
	if all.GetNextAfter() != "" {
		trend.Note = "The chart and the counts cover only the first " + plural(maxSummarized, "finding") + "."
	}
	if len(all.Findings) > 0 {
		page.Add(view.Columns{Main: []view.Block{trend}, Side: []view.Block{sourcesCard(all.Findings)}})
	}
	return page.Add(chips, view.NewCard("", r.paged(t, selected.GetNextAfter())), view.Notes(selected.NotCovered)), err
}

func trendOf(all []*conclavev1.Finding) view.Bars {
	chart := view.Bars{Label: "Findings present"}
	for weeks := 12; weeks >= 0; weeks-- {
		at := time.Now().UTC().Add(time.Minute).AddDate(0, 0, -7*weeks) // the cluster's clock can be ahead
		bar := view.Bar{Label: at.Format("Jan 2")}
		for _, f := range all {
			if f.FirstSeen.AsTime().Before(at) && (f.Removed == nil || f.Removed.AsTime().After(at)) {
				bar.Count++
			}
		}
		chart.Bars = append(chart.Bars, bar)
	}
	return chart
}

func sourcesCard(all []*conclavev1.Finding) view.Block {
	type source struct{ name, owner string }
	counts := map[source]int{}
	for _, f := range all {
		if isOpen(f) {
			counts[source{f.Source, f.Owner}]++
		}
	}
	sources := slices.SortedFunc(maps.Keys(counts), func(a, b source) int {
		return cmp.Or(counts[b]-counts[a], strings.Compare(a.name+a.owner, b.name+b.owner))
	})
	var items view.Items
	for _, s := range sources[:min(len(sources), overviewLines)] {
		name := view.Text(s.name).To(link("findings", "source", s.name))
		items = append(items, view.Item{Title: view.Cell{name}, Detail: "Owned by " + s.owner, Aside: view.Cell{view.Text(number(counts[s]) + " open")}})
	}
	return view.NewCard("Top sources", orEmpty(items, "No open findings", ""))
}

func findingPage(r *request) (*view.Page, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, err
	}
	f, err := read[conclavev1.Finding](r, "sys/findings/id/"+id, nil)
	if err != nil {
		return nil, err
	}
	facts := view.Facts{}.With("Source", f.Source).With("Owner", f.Owner).With("Class", f.Class).With("Scan", f.Kind).With("Target", f.Target).
		With("Commit", view.Mono(f.Place.GetCommit())).With("Layer", view.Mono(f.Place.GetLayer())).With("Rule", f.Place.GetRule()).
		With("File mode", view.Badge(view.Warn, "Readable by every user").If(f.Place.GetWorldReadable())).
		With("Accounts", leaked.Describe(f.Accounts)).With("May still work for", leaked.Describe(f.OpenAccounts)).
		With("First seen", view.Date(f.FirstSeen)).With("Last seen", view.Date(f.LastSeen)).With("Removed", view.Date(f.Removed)).With("Comparison", f.NotCompared)
	page := &view.Page{Title: placeOf(f), Path: true, Crumbs: crumb("Findings", "findings"), Badges: findingBadges(f)}
	return page.Add(view.Columns{Main: []view.Block{r.remedyCard(f), view.NewCard("Details", facts)}, Side: []view.Block{r.closureCard(f), r.acceptanceCard(f)}}), nil
}

func (r *request) remedyCard(f *conclavev1.Finding) view.Block {
	t := view.NewTable("Credential", "Field", "Status", "")
	for _, m := range f.Matches {
		state := view.Cell{badge("live").If(m.Live), view.Badge(view.Neutral, "Replaced").If(!m.Live)}
		if m.TokenAccessor != "" {
			t.Add("A Conclave token", "", state, view.Button("Revoke", link("access/token", "accessor", m.TokenAccessor)).If(m.Live))
			continue
		}
		if m.KeyPair || m.ValidElsewhere {
			t.Add(view.Path(m.Path), m.Field, state, view.Muted("Revoke it at its issuer").If(f.Leak == "open" && (m.Live || m.ValidElsewhere)))
			continue
		}
		rotate := view.Button("Rotate", link("rotation/rotate", "path", m.Path, "compromised", "true")).Primary()
		t.Add(view.Path(m.Path), m.Field, state, rotate.Unless(r.changeDenial("rotate", m.Path)).If(m.Live))
	}
	switch {
	case f.MoreMatches:
		t.Summary = "More credentials have this value."
	case len(t.Rows) > 0:
	case f.Place.GetPath() == "" || f.Removed != nil || f.Leak == "closed":
		return nil
	default:
		return view.NewCard("Move it into Conclave", view.Code{Label: "Run this where the file is", Text: r.command("scan adopt %s secret/PATH --owner %s", placeOf(f), f.Owner)})
	}
	return view.NewCard("Stored credentials with this value", t)
}

// closesLeak tells the two forms of the page apart.
func (r *request) closesLeak() bool {
	return r.posted() && (r.action() == "close" || r.action() == "reopen")
}

func (r *request) closureCard(f *conclavev1.Finding) view.Block {
	path, card := "sys/findings/close/"+cmp.Or(f.Closure.GetFinding(), f.Id), view.NewCard("Close the leak")
	form := &view.Form{
		Fields:  []view.Field{{Name: "statement", Label: "Why the value is dead", Required: true, Help: "Deleting the file does not revoke the value."}},
		Buttons: []view.Submit{{Text: "Close leak", Do: "close", Secondary: true}},
		Command: r.command("findings close %s --reason {statement}", f.Id),
	}
	switch x := f.Closure; {
	case x != nil:
		card = view.NewCard("Stated to be dead", view.Facts{}.With("Statement", x.Reason).With("By", x.ClosedBy).With("Date", view.Date(x.Time)))
		form = &view.Form{
			Buttons: []view.Submit{{Text: "Reopen leak", Do: "reopen", Secondary: true, Denial: r.denial("delete " + path)}},
			Command: r.command("findings reopen %s", x.Finding),
		}
	case r.closesLeak():
	case f.Leak == "closed" || f.State == "live" || f.Source == "" || !r.may("update "+path):
		return nil
	}
	if r.closesLeak() {
		r.submit(form, func() error {
			if r.action() == "reopen" {
				return r.finish(r.delete(path), r.here(), "Withdrew the statement.")
			}
			return r.finish(r.write(path, fields{"reason": r.field("statement")}), link("findings"), "Recorded your statement. Conclave has not verified it.")
		})
	}
	card.Add(form)
	return card
}

func (r *request) acceptanceCard(f *conclavev1.Finding) view.Block {
	if r.closesLeak() {
		return nil
	}
	path := "sys/findings/accept/" + f.Id
	if f.Acceptance != nil {
		return r.waiverCard("acceptance", f.Acceptance, path, "sys/findings/approve/"+f.Id, r.command("approval approve --kind finding %s", f.Id))
	}
	if !isOpen(f) || !r.may("update "+path) {
		return nil
	}
	form := &view.Form{
		Fields: waiverFields(), Buttons: []view.Submit{{Text: "Request acceptance", Secondary: true}},
		Command: r.command("findings accept %s --reason {reason} --until {until}", f.Id),
	}
	return view.NewCard("Accept the risk", r.submit(form, func() error {
		return r.finish(r.requestWaiver(path), r.here(), "Requested the acceptance. It takes effect when a second person approves it.")
	}))
}
