package web

import (
	"cmp"
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const mayChecklist = "read sys/checklist"

func progressOf(list *conclavev1.Checklist) view.Progress {
	return view.Progress{Label: fmt.Sprintf("%d of %d steps done", list.Done, len(list.Steps)), Done: int(list.Done), All: len(list.Steps)}
}

func stepItem(s *conclavev1.ChecklistStep) view.Item {
	if s.Done {
		return view.Item{Tone: view.Good, Title: view.CellOf(s.Title), Aside: view.Cell{view.Muted("Done")}}
	}
	count := view.Muted(number(s.Count) + " of " + number(s.Total)).If(s.Total > 0)
	return view.Item{Tone: view.Neutral, Title: view.Cell{view.Text(s.Title).To(link("checklist", "step", s.Name))}, Aside: view.Cell{count}}
}

func stepsOf(list *conclavev1.Checklist) (items view.Items) {
	for _, s := range list.Steps {
		items = append(items, stepItem(s))
	}
	return items
}

func (r *request) checklistCard() view.Block {
	return r.card("Security checklist", mayChecklist, func(c *view.Card) error {
		list, err := read[conclavev1.Checklist](r, "sys/checklist", nil)
		if err == nil {
			c.Add(progressOf(list), stepsOf(list))
		}
		return err
	})
}

func checklistPage(r *request) (*view.Page, error) {
	list, err := read[conclavev1.Checklist](r, "sys/checklist", fields{"fresh": r.posted()})
	columns := view.Columns{Side: []view.Block{view.NewCard("Steps", progressOf(list), stepsOf(list))}}
	for _, s := range list.Steps {
		if cmp.Or(r.query.Get("step"), s.Name) != s.Name {
			continue
		}
		card := &view.Card{Title: s.Title, Note: number(s.Count) + " of " + number(s.Total) + " " + s.Unit}
		if s.Next != "" {
			card.Add(view.Code{Label: "Next command", Text: s.Next})
		}
		for _, missing := range s.Missing {
			card.Add(view.Items{{Tone: view.Warn, Title: view.CellOf(missing)}})
		}
		if more := int(s.MissingCount) - len(s.Missing); more > 0 {
			card.Add(view.Paragraph{view.Muted("And " + number(more) + " more.")})
		}
		columns.Main = append(columns.Main, card.Add(view.Notes(s.Notes)))
	}
	if len(list.Suggestions) > 0 {
		card := &view.Card{Title: "Settings that could be stricter", Note: number(len(list.Suggestions)) + " of " + number(list.SuggestionCount)}
		for _, s := range list.Suggestions {
			card.Add(view.Code{Label: s.Detail, Text: s.Next})
		}
		columns.Main = append(columns.Main, card)
	}
	page := &view.Page{Title: "Security checklist", Lead: "As of " + span.Date(list.Time.AsTime()) + ".", Crumbs: crumb("Overview", ".")}
	page.Actions = view.Cell{view.Post("Check again", r.here(), "check")}
	return page.Add(columns), err
}
