package web

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const sensitivityFlag = "{sensitivity?--sensitivity=}"

// proposes reports whether the person's changes become proposals.
func (r *request) proposes(e environment) bool { return e.GetProposable() && r.writeDenial(e) != "" }

// saveDenial is empty if the person can save or propose a change.
func (r *request) saveDenial(e environment) string {
	if r.proposes(e) {
		return ""
	}
	return r.writeDenial(e)
}

// changeForm starts a form for reviewAndSave.
func (r *request) changeForm(e environment, command string, controls ...view.Field) *view.Form {
	form := &view.Form{
		Action: r.here(), Fields: append([]view.Field{versionField(e.Version)}, controls...), Cancel: e.service.link("show"), Command: command,
		Buttons: []view.Submit{{Text: "Review changes", Do: "review", Denial: r.saveDenial(e)}},
	}
	if e.Version == 0 {
		form.More = []view.Field{{Name: "sensitivity", Label: "Sensitivity", Help: "A label for all variables of " + e.Name + ". An operator can require it."}}
		form.Command += sensitivityFlag
	}
	if r.proposes(e) {
		form.Command += " --propose {reason}"
		form.Blocks = []view.Block{view.Notice{Tone: view.Neutral, Text: "You cannot change " + e.Name + " directly. Your changes become a proposal, which one of its developers or admins applies."}}
	}
	return form
}

// change is what a form asks for.
type change struct {
	in fields
	// typed replaces in for the review's digest, if in has values that the browser must not learn.
	typed any
	// warnings are about the input.
	warnings []string
	// done is set if the change only removes variables that are gone.
	done bool
	// next is the page that confirms the change. The default is the grid.
	next string
}

func digestOf(shown ...any) string { return fmt.Sprintf("%x", sha256.Sum256(encode(shown))) }

// reviewAndSave shows what a change does, and saves or proposes it once the person has confirmed
// exactly that. The form keeps its first version, so every review names all conflicts since then.
func (r *request) reviewAndSave(e environment, form *view.Form, c change) error {
	if c.in["sensitivity"] = r.field("sensitivity"); c.typed == nil {
		c.typed = c.in
	}
	if c.done && r.action() == "save" {
		return r.alreadySaved(e, c)
	}
	if r.field(approvalReason) != "" { // the approval must be for the change, and not for a dry run
		return r.saveChange(e, c)
	}
	plan, err := r.plan(e, c.in)
	if err != nil {
		return err
	}
	for i, note := range plan.Notes {
		plan.Notes[i] = r.addressed(note)
	}
	digest := digestOf(c.typed, entriesOf(plan), plan.Granted)
	review := &view.Review{
		Title: "Changes to " + e.title(), Blocks: append(warnings(c.warnings), changeView(plan, nil)...), Button: "Save to " + e.Name,
		Fields: []view.Field{{Control: view.Hidden, Name: "reviewed", Value: digest}, {Control: view.Hidden, Name: "reviewed_version", Value: fmt.Sprint(plan.Version)}},
	}
	form.Review = review
	if names := warnedOf(plan, "conflict"); names != nil {
		r.status, review.Button = http.StatusConflict, "Overwrite and save to "+e.Name
		text := "Somebody else has changed " + strings.Join(names, ", ") + " since you opened this page. Saving overwrites their change."
		review.Blocks = slices.Insert(review.Blocks, 0, warnings([]string{text})...)
	}
	consents, unconfirmed := r.consents(e.title(), plan)
	switch {
	case r.proposes(e):
		review.Button, unconfirmed = "Propose for "+e.Name, nil
		consents = []view.Field{{Name: "reason", Label: "Reason for the reviewers", Value: r.field("reason"), Required: true}}
	case len(plan.Added)+len(plan.Changed)+len(plan.Removed)+len(plan.Granted) == 0 && e.Unknown == "":
		if r.action() == "save" {
			return r.alreadySaved(e, c)
		}
		review.Title, review.Button = "Nothing changes in "+e.title(), ""
	}
	review.Fields = append(review.Fields, consents...)
	switch {
	case r.action() != "save":
		return nil
	case r.field("reviewed") != digest:
		return errReviewAgain
	case unconfirmed != nil:
		return unconfirmed
	}
	if err = r.saveChange(e, c); fault.Is(err, fault.Conflict) && r.field("reviewed_version") != fmt.Sprint(plan.Version) {
		return errReviewAgain
	}
	return err
}

// alreadySaved ends a save that has nothing left to do, as when the response to its first attempt
// was lost.
func (r *request) alreadySaved(e environment, c change) error {
	return r.finish(nil, cmp.Or(c.next, e.service.link("show")), "Saved. %s already has your changes.", e.title())
}

var errReviewAgain = fault.New(fault.Conflict, "nothing was saved, because something has changed since your review. Your input is kept; review it again.")

func (r *request) propose(e environment, in fields) (*conclavev1.VariableProposal, error) {
	return call[conclavev1.VariableProposal](r, "write", "sys/variables/"+e.app()+"/proposals", fields{"change": in, "reason": r.field("reason")})
}

func (r *request) plan(e environment, in fields) (*conclavev1.VariableChanges, error) {
	in = with(in, fields{"dry_run": true})
	if r.proposes(e) {
		out, err := r.propose(e, in)
		return out.Changes, err
	}
	seen, err := parseVersion(r.field("version"))
	if err != nil {
		return nil, err
	}
	in["describe"] = true
	plan, err := call[conclavev1.VariableChanges](r, "write", "sys/variables/"+e.app(), with(in, fields{"base_version": seen}))
	if fault.Is(err, fault.Conflict) { // the server no longer has that version
		cause, _, _ := strings.Cut(fault.From(err).Msg, ";")
		plan, err = call[conclavev1.VariableChanges](r, "write", "sys/variables/"+e.app(), in)
		plan.Notes = append(plan.Notes, cause+"; saving can overwrite that change")
	}
	return plan, err
}

// consents returns checkboxes for the app's new access and for leaked values, and fails until
// they are selected.
func (r *request) consents(app string, plan *conclavev1.VariableChanges) (boxes []view.Field, err error) {
	ask := func(name, label, consent, help string) {
		boxes = append(boxes, view.Field{Control: view.Checks, Name: name, Label: label, Options: []string{consent}, Checked: r.in.PostForm[name], Help: help})
		if r.field(name) != consent {
			err = fault.New(fault.Precondition, "nothing was saved yet; confirm the %s below", strings.ToLower(label))
		}
	}
	if len(plan.Granted) > 0 {
		ask("grant", "New access", "Let "+app+" read "+strings.Join(r.titlesOf(plan.Granted), ", "), "All programs of the service can then read every field of that secret, or use that role, until its last reference is removed.")
	}
	if names := warnedOf(plan, "leaked"); names != nil {
		ask("leaked", "Leaked value", "Use "+strings.Join(names, ", ")+" anyway", "")
	}
	return boxes, err
}

func (r *request) saveChange(e environment, c change) error {
	if r.proposes(e) {
		out, err := r.propose(e, c.in)
		return r.finish(err, requestLink(out.Request.GetId()), "Proposed the change. Send the address of this page to a reviewer.")
	}
	seen, err := parseVersion(cmp.Or(r.field("reviewed_version"), r.field("version")))
	if err != nil {
		return err
	}
	out, err := call[conclavev1.VariableChanges](r, "write", "sys/variables/"+e.app(), with(c.in, fields{"base_version": seen, "grant": r.field("grant") != ""}))
	if err != nil {
		return err
	}
	if n := out.GetAddedCredentials(); n > 0 {
		c.warnings = append(c.warnings, "hid "+plural(n, "new value")+" as credentials. An admin can mark a setting on the page of its variable.")
	}
	r.warn(append(c.warnings, out.Notes...))
	return r.finish(nil, cmp.Or(c.next, e.service.link("show")), "%s: %s.", e.title(), r.summaryOf(out))
}

func (r *request) warn(notes []string) {
	for _, note := range notes {
		r.frame.Warnings = append(r.frame.Warnings, capitalize(r.addressed(note)))
	}
}
