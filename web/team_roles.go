package web

import (
	"net/url"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

var roleNames = []string{"viewer", "developer", "admin"}

const aboutRoles = "A viewer reads values, a developer also changes them, and an admin also manages service tokens and members."

// roleForm starts with the present role of the member whom the URL names, so that changing a role
// does not also change where it applies.
func (r *request) roleForm(t *conclavev1.Team, managed []string) *view.Form {
	form := &view.Form{
		Fields: []view.Field{
			{Name: "member", Label: "Login name", Placeholder: r.term("sam", "NAME or METHOD:NAME"), Required: true},
			{
				Control: view.Select, Name: "role", Label: "Role", Value: "developer", Options: roleNames, Focus: r.query.Has("member"),
				Help: aboutRoles,
			},
			{Control: view.Checks, Name: "environments", Label: "Environments", Options: managed, Help: "Roles in other environments stay. To end one, use Remove."},
			{Name: "service", Label: "Only this service", Placeholder: "All services", Mono: true},
			{Name: "for", Label: "Expires after", Placeholder: "Never", Help: "Such as 8h or 14d. Only viewers and developers can be limited. To lift a limit, remove the role first."},
		},
		More:    []view.Field{{Control: view.Checks, Name: "group", Label: "Kind of member", Options: []string{groupOption}}},
		Buttons: []view.Submit{{Text: "Set role"}},
		Command: r.command("team add %s {member} --role {role} --env {environments}{service?--service=}{for?--ttl=}{group?--group}", t.Name),
	}
	form.Refill(presentRole(t, r.query.Get("member"), r.query.Get("group") == "true"))
	if r.action() != "environment" {
		r.submit(form, func() error { return r.setRole(t, form) })
	}
	return form
}

// presentRole returns the form's values for a member's first role, with all environments that have
// it.
func presentRole(t *conclavev1.Team, name string, group bool) url.Values {
	var values url.Values
	for _, m := range t.Members {
		if m.Name != name || m.Group != group {
			continue
		}
		left := ""
		if m.Expires != nil {
			left = span.String(max(time.Until(m.Expires.AsTime()).Round(time.Minute), time.Minute))
		}
		if values == nil {
			values = url.Values{"member": {name}, "role": {m.Role}, "service": {m.Service}, "for": {left}}
		}
		if m.Role == values.Get("role") && m.Service == values.Get("service") && left == values.Get("for") {
			values.Add("environments", m.Environment)
		}
		if group {
			values.Set("group", groupOption)
		}
	}
	return values
}

func (r *request) setRole(t *conclavev1.Team, form *view.Form) error {
	if r.field("group") == "" {
		if err := r.askWhichPerson(&form.Fields[0]); err != nil {
			return err
		}
	}
	action, in := "add", fields{"member": r.field("member"), "role": r.field("role"), "group": r.field("group") != ""}
	role := r.field("role") + " in " + strings.Join(r.in.PostForm["environments"], ", ")
	if service := strings.TrimPrefix(r.field("service"), t.Name+"/"); service != "" {
		action, in["service"], role = "add-limited", service, role+" of "+service
	}
	if r.field("for") != "" {
		ttl, ok := span.Parse(r.field("for"))
		if !ok || ttl < time.Second {
			return fault.New(fault.Invalid, "enter a duration such as 8h or 14d, or leave it blank for a permanent role")
		}
		action, in["ttl_seconds"], role = "add-limited", int64(ttl.Seconds()), role+" for "+span.String(ttl)
	}
	if in["service"] != nil {
		plan, err := r.changeMember(t, action, with(in, fields{"dry_run": true}))
		if err != nil {
			return err
		}
		if digest := digestOf(in, plan.Targets); len(plan.Targets) > 0 && r.field("reviewed") != digest {
			form.Review = &view.Review{
				Title: "The role also reads what the service refers to", Blocks: []view.Block{view.Paragraph(each(r.titlesOf(plan.Targets), view.Path))},
				Fields: []view.Field{{Control: view.Hidden, Name: "reviewed", Value: digest}}, Button: "Give this access",
			}
			return nil
		}
	}
	out, err := r.changeMember(t, action, in)
	if err != nil {
		return err
	}
	var kept []string
	for _, m := range t.Members {
		if m.Name == out.Name && m.Group == in["group"] && !m.Expired && !slices.Contains(r.in.PostForm["environments"], m.Environment) {
			kept = append(kept, m.Role+" in "+m.Environment)
		}
	}
	if kept != nil { // clearing a checkbox looks like a removal
		r.frame.Warnings = append(r.frame.Warnings, memberName(t, out.Name)+" is still "+strings.Join(kept, ", ")+". To revoke that, use Remove.")
	}
	for _, x := range out.Remains {
		r.frame.Warnings = append(r.frame.Warnings, "Remains: "+x.Detail)
	}
	return r.finish(nil, teamLink(t.Name), "%s is now %s.%s", memberName(t, out.Name), role, keptLimits(action, out))
}

// keptLimits is a sentence about the limits that a change without any has kept, or "".
func keptLimits(action string, report *conclavev1.MemberReport) string {
	var all []string
	for _, m := range report.Roles {
		text := m.Environment
		if m.Service != "" {
			text += " only for " + m.Service
		}
		if m.Expires != nil {
			text += " until " + view.Date(m.Expires).Text
		}
		if action == "add" && m.Role != "" && text != m.Environment {
			all = append(all, text)
		}
	}
	if all == nil {
		return ""
	}
	return " The limits stay: " + strings.Join(all, ", ") + "."
}
