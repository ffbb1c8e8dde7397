package web

import (
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/turn"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func (e environment) rollout() string { return "sys/apps/" + e.app() + "/rollout" }

// rolloutPage shows how far the newest values have reached an environment's programs.
func rolloutPage(r *request, e environment) (*view.Page, error) {
	page := r.serviceFrame(e.service).Add(r.environmentChips(e))
	if !e.Readable {
		return page.Add(noAccess(e, "Those who can read an environment see its rollout.")), nil
	}
	if r.action() == "retry" {
		_, err := call[conclavev1.Rollout](r, "write", e.rollout(), fields{"action": "retry"})
		return nil, r.finish(err, e.link("rollout"), "The programs of %s try the newest values again.", e.title())
	}
	out, err := read[conclavev1.Rollout](r, e.rollout(), nil)
	if err != nil {
		return nil, err
	}
	delivery := view.Cell{view.Text("In turns; a failure stops the rollout")}
	if !out.Turns {
		delivery = view.Cell{view.Text("To all programs immediately; every change skips the turns")}
	}
	facts := view.Facts{}.With("State", badge(out.State)).With("Progress", view.Text(out.Summary)).With("Delivery", delivery)
	hasFailed := out.State == turn.Stopped || out.State == turn.Incomplete
	page.Actions = view.Cell{
		view.Button("Refresh", e.link("rollout")),
		view.Button("History and rollback", e.link("history")).If(hasFailed),
		view.Post("Retry", e.link("rollout"), "retry").If(hasFailed && e.Writable),
	}
	page.Add(view.NewCard("Rollout", facts, view.Notes(out.Notes)))
	if len(out.Programs) == 0 {
		return page, nil
	}
	t := view.NewTable("Host", "Status", "Detail", "Last report")
	for _, p := range out.Programs {
		t.Add(view.Cell{view.Mono(p.Host), view.Detail(p.Instance)}, badge(p.Status), view.Text(capitalize(p.Detail)), view.Time(p.Reported))
	}
	return page.Add(view.NewCard("Programs that are not updated", t)), nil
}

// failedRollouts follows addStatuses.
func (s service) failedRollouts() (all []view.Block) {
	for _, e := range s.environments() {
		if programs := e.Rollout.GetPrograms(); len(programs) > 0 {
			text := fmt.Sprintf("%s: %s %s %s. See the Rollout tab.", e.title(), e.Rollout.Summary, programs[0].Host, programs[0].Detail)
			all = append(all, view.Notice{Tone: view.Bad, Text: text})
		}
	}
	return all
}
