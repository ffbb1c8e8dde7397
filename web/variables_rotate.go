package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func (e environment) schedulePath(name string) string {
	return "sys/apps/" + e.app() + "/rotations/" + name
}

// scheduleCard returns nil without a schedule.
func (r *request) scheduleCard(status *conclavev1.ScheduleStatus) view.Block {
	s := status.GetSchedule()
	if s == nil {
		return nil
	}
	period := "On request"
	if status.State.Rotator == nil {
		period = "Stopped, or replaced by an operator"
	} else if s.EverySeconds != 0 {
		period = "Every " + duration(s.EverySeconds)
	}
	var arguments []string
	for _, name := range slices.Sorted(maps.Keys(s.Arguments)) {
		arguments = append(arguments, name+"="+s.Arguments[name])
	}
	facts := view.Facts{}.With("Schedule", period).With("Starts at", s.At).With("Worker", s.Worker).With("Arguments", each(arguments, view.Detail)).
		With("Unrelated variables", each(s.Unrelated, view.Detail))
	if c := status.Check; c != nil && c.NotVerified != nil {
		facts = facts.With("Last check", view.Cell{view.Date(c.Time), view.Detail("Not verified: " + *c.NotVerified + ".")})
	} else if c != nil && c.Problem == "" {
		facts = facts.With("Last check", view.Cell{view.Date(c.Time), view.Detail("Ready, as checked on " + c.Host + ".")})
	} else if c == nil && s.Worker != "" && status.State.Proof == nil {
		facts = facts.With("Last check", view.Cell{view.Muted("Not verified: no worker has responded yet")})
	}
	if warnings := status.Check.GetWarnings(); len(warnings) > 0 {
		facts = facts.With("Warnings", each(warnings, view.Detail))
	}
	return view.NewCard("Rotation", append(facts, r.rotationFacts(status.State)...))
}

func proofOf(s *conclavev1.RotationState) view.Cell {
	switch p := s.Proof; {
	case p != nil:
		cell := view.Cell{view.Date(p.Time), view.Detail(fmt.Sprintf("%s reported that %s rejects version %d.", p.Worker, cmp.Or(p.Issuer, "the issuer"), p.Version))}
		if len(p.RejectedAt) > 0 {
			cell = append(cell, view.Detail("Rejected for "+strings.Join(p.RejectedAt, ", ")+"."))
		}
		return append(cell, each(p.NotCovered, view.Detail)...)
	case s.GetRotator() == "random":
		return view.Cell{view.Muted("None, because a random key has no issuer")}
	case s.Rotator != nil:
		return view.Cell{view.Muted("None")}
	}
	return nil
}

// scheduleOf returns nil if the variable has no schedule that the person can read.
func (r *request) scheduleOf(e environment, v *conclavev1.VariableInfo) (*conclavev1.ScheduleStatus, error) {
	if !v.GetReference() || !r.may("read "+e.schedulePath(v.Name)) {
		return nil, nil
	}
	status, err := read[conclavev1.ScheduleStatus](r, e.schedulePath(v.Name), nil)
	return status, unlessMissing(err)
}

// scheduleResults are the notices after the actions of the control route.
var scheduleResults = map[string]string{
	"pause": "Paused the schedule of %s.", "resume": "Resumed the schedule of %s.",
	"finish": "The old value of %s is being revoked.", "cancel": "The rotation of %s is being canceled.",
}

func rotateVariablePage(r *request, e environment) (*view.Page, error) {
	name, err := r.segment("key")
	if err != nil {
		return nil, err
	}
	route, back := e.schedulePath(name), e.link("inspect", "key", name)
	if action := r.action(); action == "stop" {
		return nil, r.finish(r.delete(route), back, "Stopped the schedule of %s.", name)
	} else if result := scheduleResults[action]; result != "" {
		return nil, r.finish(r.write(route+"/control", fields{"action": action}), back, result, name)
	}
	status, err := r.scheduleOf(e, e.variable(name))
	page, denial := e.actionPage("Rotate "+name), r.denial("update "+route)
	page.Lead = "Saving a schedule changes no password. A database gets overlap: its old password works until all programs have the new one."
	if status.GetState().GetRotator() != "" && denial == "" {
		page.Lead, page.Actions = "Blank fields keep their saved settings.", r.scheduleActions(status)
	}
	form := scheduleForm()
	form.Action, form.Cancel = r.here(), back
	form.Buttons = []view.Submit{{Text: "Preview schedule", Do: "preview", Denial: denial}}
	switch r.action() {
	case "sql":
		setup, err := call[conclavev1.ScheduleSetup](r, "write", route+"/setup", fields{})
		sql := view.Code{Label: "An administrator runs this once on the primary", Text: setup.GetSql(), Secret: true}
		return page.Add(view.NewCard("Prepare the database", sql), r.scheduleCard(status)), err
	case "preview-rotation", "rotate":
		page.Lead = "The rotation uses the saved schedule."
		form.Fields, form.More = []view.Field{{Control: view.Checks, Name: "compromised", Label: "Leak", Options: []string{"The value has leaked: allow no grace period"}}}, nil
		form.Buttons[0] = view.Submit{Text: "Preview again", Do: "preview-rotation"}
	}
	r.submit(form, func() error { return r.submitSchedule(page, form, route, back, name) })
	return page.Add(view.NewCard("", form), r.scheduleCard(status)), err
}

func (r *request) scheduleActions(status *conclavev1.ScheduleStatus) view.Cell {
	s, step := status.Schedule, status.State.Step
	return view.Cell{
		view.Post("Preview a rotation now", r.here(), "preview-rotation"), view.Post("Show setup SQL", r.here(), "sql").If(s.Rotator == "database/overlap"),
		view.Post("Revoke old value now", r.here(), "finish").Danger().If(step == "grace"), view.Post("Cancel rotation", r.here(), "cancel").If(step != ""),
		view.Post("Pause", r.here(), "pause").If(!s.Paused), view.Post("Resume", r.here(), "resume").If(s.Paused), view.Post("Stop schedule", r.here(), "stop").Danger(),
	}
}

// submitSchedule shows a preview, or performs the request whose preview was shown.
func (r *request) submitSchedule(page *view.Page, form *view.Form, route, back, name string) (err error) {
	in := fields{"compromised": r.field("compromised") != ""}
	confirm, again, result := view.Submit{Text: "Rotate now", Do: "rotate"}, "preview-rotation", "Started the rotation of %s."
	if action := r.action(); action == "preview" || action == "save" {
		confirm, again, result = view.Submit{Text: "Save schedule", Do: "save"}, "preview", "Saved the schedule of %s."
		route += "/schedule"
		if in, err = r.scheduleRequest(); err != nil {
			return err
		}
	}
	settings := fmt.Sprint(route, in)
	if r.action() == confirm.Do && r.text("previewed") == settings { // an edit needs another preview
		in["basis"] = r.field("basis")
		return r.finish(r.write(route, in), back, result, name)
	}
	in["dry_run"] = true
	out, err := call[conclavev1.ScheduleStatus](r, "write", route, in)
	if err != nil {
		return err
	}
	if len(out.Undecided) > 0 {
		return fault.New(fault.Precondition, "these variables have the account's username or password: %s. List each as following or as unrelated", strings.Join(out.Undecided, ", "))
	}
	preview := view.NewCard("What will happen")
	for _, line := range out.Preview {
		preview.Add(view.Paragraph{view.Text(line)})
	}
	page.Add(preview)
	form.Fields = append(form.Fields, view.Field{Control: view.Hidden, Name: "basis", Value: out.Basis}, view.Field{Control: view.Hidden, Name: "previewed", Value: settings})
	form.Buttons = []view.Submit{{Text: "Preview again", Do: again, Secondary: true}, confirm}
	return nil
}

func scheduleForm() *view.Form {
	return &view.Form{
		Fields: []view.Field{
			{Name: "every_seconds", Label: "Rotate every", Placeholder: "30d", Focus: true, Help: "Without a period, the value is rotated only on request."},
			{Name: "rotator", Label: "Rotate with", Help: "Leave it blank for a database URL. Enter random for a key that no other system knows, or the name of a script."},
			{Name: "worker", Label: "Worker", Placeholder: "TEAM/SERVICE", Help: "For a script, the service that runs conclave rotation serve."},
			{Control: view.Area, Name: "arguments", Label: "Arguments", Mono: true, Help: "One NAME=VALUE on each line. They must not be secret."},
			{Name: "follow", Label: "Following variables", Mono: true, Help: "Other variables with which a program logs in to the database account, separated by commas."},
			{Name: "unrelated", Label: "Unrelated variables", Mono: true, Help: "Variables that only have the same text as its username or password."},
		},
		More: []view.Field{
			{Name: "at", Label: "Start at", Placeholder: "0 3 * * SUN", Mono: true, Help: "A cron schedule for later rotations."},
			{Name: "identity", Label: "Worker login", Help: "The ID of the login with which the worker takes the steps, if it has several."},
			{Name: "id_variable", Label: "ID variable", Mono: true, Help: "A variable that changes with the value, such as an access key ID or a username."},
			{Name: "previous_variable", Label: "Previous value", Mono: true, Help: "For random, a variable that gets the previous key."},
		},
	}
}

func (r *request) scheduleRequest() (fields, error) {
	arguments := map[string]string{}
	for i, line := range lines(r.text("arguments")) {
		name, value, ok := strings.Cut(line, "=")
		if _, repeated := arguments[name]; !ok || repeated {
			return nil, fault.New(fault.Invalid, "argument %d must be NAME=VALUE, with a name of its own", i+1)
		}
		arguments[name] = value
	}
	in := fields{"arguments": arguments}
	for _, name := range []string{"follow", "unrelated"} {
		if names := strings.Fields(strings.ReplaceAll(r.field(name), ",", " ")); len(names) > 0 {
			in[name] = names
		}
	}
	for _, name := range []string{"every_seconds", "rotator", "worker", "at", "identity", "id_variable", "previous_variable"} {
		if value := r.field(name); value != "" {
			in[name] = value
		}
	}
	return in, nil
}
