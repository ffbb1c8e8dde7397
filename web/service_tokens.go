package web

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// tokens is the API path of an app's service tokens.
func (e environment) tokens() string { return "sys/apps/" + e.app() + "/tokens" }

func serviceTokensPage(r *request, e environment) (*view.Page, error) {
	page := r.serviceFrame(e.service).Add(r.environmentChips(e))
	if !r.may("read " + e.tokens()) {
		return page.Add(noAccess(e, "The admins of an environment manage its service tokens.")), nil
	}
	out, err := read[conclavev1.ServiceTokens](r, e.tokens(), nil)
	t := view.NewTable("Name", "Created", "Last use", "Running", "Expires", "").
		Or("No service tokens in "+e.Name, "A token starts a program with one variable. On a platform that issues OIDC tokens, prefer "+r.term("a machine login.", "an identity."), "")
	for _, x := range out.Tokens {
		if x.Outdated != nil {
			page.Add(view.Notice{Tone: view.Warn, Text: "The token " + strings.Replace(*x.Outdated, " ("+x.Id+")", "", 1) + "."})
		}
		name, about := view.Cell{view.Mono(x.Name)}, x.Name
		if slices.ContainsFunc(out.Tokens, func(y *conclavev1.ServiceToken) bool {
			return y.Name == x.Name && y.Created.Seconds > x.Created.Seconds
		}) {
			name, about = append(name, view.Badge(view.Warn, "Older")), "the older "+x.Name
		}
		revoke := view.Button("Revoke", e.link("token/revoke", "id", x.Id)).About(about).Unless(r.denial("delete " + e.tokens() + "/" + x.Id))
		t.Add(name, creationOf(x), lastUseOf(x), programsOf(x), view.Time(x.Expires), revoke)
	}
	page.Actions = view.Cell{view.Button("Create token", e.link("token/new")).Primary().Unless(r.denial("update " + e.tokens()))}
	return page.Add(view.NewCard("", t)), err
}

// countNamed can exceed 1, because a replacement may take the name of a token that is still in use.
func countNamed(tokens []*conclavev1.ServiceToken, name string) (n int) {
	for _, t := range tokens {
		if t.Name == name {
			n++
		}
	}
	return n
}

func creationOf(t *conclavev1.ServiceToken) view.Cell {
	return view.Cell{view.Time(t.Created), view.Muted("by " + t.CreatedBy).If(t.CreatedBy != "")}
}

func lastUseOf(t *conclavev1.ServiceToken) view.Span {
	switch {
	case t.LastUse != nil && t.Incomplete:
		return view.Text(span.Date(t.LastUse.AsTime()) + " or later")
	case t.LastUse != nil:
		return view.Time(t.LastUse)
	case t.Incomplete:
		return view.Muted("Not recorded")
	}
	return view.Muted("None seen")
}

func newTokenPage(r *request, e environment) (*view.Page, error) {
	form := &view.Form{
		Buttons: []view.Submit{{Text: "Create token", Denial: r.denial("update " + e.tokens())}}, Cancel: e.link("tokens"),
		Fields: []view.Field{
			{Name: "name", Label: "Name", Placeholder: "hosting", Required: true, Focus: true, Mono: true, Help: "What the token is for."},
			{Name: "ttl", Label: "Valid for", Placeholder: "90d", Mono: true, Help: "At most 366d. The token cannot be renewed."},
			attemptField(),
		},
		More:    []view.Field{{Name: "addresses", Label: "Address of the cluster", Placeholder: "HOST:443", Mono: true, Help: "Where the service reaches the server, if not at port 8210."}},
		Command: r.command("env token create --service %s --env %s --name {name}{ttl?--ttl=}{addresses?--addr=}", e.service.id(), e.Name),
	}
	var created *conclavev1.ServiceToken
	r.submit(form, func() error {
		in := fields{"name": r.field("name"), "addresses": strings.Fields(strings.ReplaceAll(r.field("addresses"), ",", " "))}
		if err := r.addTTL(in); err != nil {
			return err
		}
		out, err := call[conclavev1.ServiceToken](r, "write", e.tokens(), in)
		if err == nil {
			created = out
		}
		return err
	})
	page := e.actionPage("Create a service token")
	if created == nil {
		return page.Add(view.NewCard("", form)), nil
	}
	if all, _ := read[conclavev1.ServiceTokens](r, e.tokens(), nil); countNamed(all.Tokens, created.Name) > 1 {
		page.Add(view.Notice{Tone: view.Warn, Text: "An older token has this name too, and stays valid. Revoke it when its programs use the new one."})
	}
	card := view.NewCard(created.Name,
		view.Code{Label: "CONCLAVE_SERVICE, shown only once", Text: created.GetService(), Secret: true},
		view.Paragraph{view.Text("Set this variable on the platform. Start a long-running program with "), view.Mono(advice.Command("run --group web -- COMMAND"))},
		view.Paragraph{view.Text("Start a job with "), view.Mono(advice.Command("run --on-change ignore -- COMMAND"))},
		view.Facts{}.With("Expires", view.Date(created.Expires)))
	card.Actions = view.Cell{view.Button("Done", e.link("tokens"))}
	return page.Add(card), nil
}

func revokeTokenPage(r *request, e environment) (*view.Page, error) {
	all, err := read[conclavev1.ServiceTokens](r, e.tokens(), nil)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all.Tokens, func(t *conclavev1.ServiceToken) bool { return t.Id == r.query.Get("id") })
	if i < 0 {
		return nil, fault.New(fault.NotFound, "%s has no such valid token", e.title())
	}
	t := all.Tokens[i]
	selector := t.Name
	if countNamed(all.Tokens, t.Name) > 1 {
		selector = t.Id
	}
	form := &view.Form{
		Buttons: []view.Submit{{Text: "Revoke token", Danger: true, Denial: r.denial("delete " + e.tokens() + "/" + t.Id)}}, Cancel: e.link("tokens"),
		Command: r.command("env token revoke %s --service %s --env %s", selector, e.service.id(), e.Name),
	}
	r.submit(form, func() error {
		return r.finish(r.delete(e.tokens()+"/"+t.Id), e.link("tokens"), "Revoked the token %s of %s.", t.Name, e.title())
	})
	facts := view.Facts{}.With("Created", creationOf(t)).With("Last use", lastUseOf(t)).With("Running", each(t.Running, view.Tag))
	effect := view.Paragraph{view.Text("Programs that run with this token keep their values, but get no changes and cannot start again.")}
	return e.actionPage("Revoke the token " + t.Name).Add(view.NewCard("", facts, effect, form)), nil
}

func programsOf(t *conclavev1.ServiceToken) string {
	text := plural(len(t.Running), "program")
	if n := t.GetNotResponding(); n > 0 {
		text += fmt.Sprintf(", and %d not responding", n)
	}
	return text
}
