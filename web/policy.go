package web

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const policyPath, whatIfPath = "sys/policies/acl/", "sys/policies/what-if/"

func policyLink(name string) string { return link("access/policy", "name", name) }

func (r *request) policyLinks(names []string) view.Cell {
	r.prefetch(prefixed("read "+policyPath, names)...)
	return each(names, func(name string) view.Span {
		if name == "root" || !r.may("read "+policyPath+name) {
			return view.Tag(name)
		}
		return view.Tag(name).To(policyLink(name))
	})
}

func policiesPage(r *request) (*view.Page, error) {
	out, err := r.auth().ListPolicies(r.ctx, &conclavev1.ListPoliciesRequest{After: r.query.Get("after"), Limit: pageSize})
	t := view.NewTable("Name")
	for _, name := range r.policyLinks(out.GetNames()) {
		t.Add(view.Cell{view.Mono(name.Text).To(name.Href), view.Tag("built in").If(name.Text == "root" || name.Text == "default")})
	}
	create := view.Button("New policy", policyLink("")).Primary().If(r.mayUse("write", policyPath+"{name}"))
	return r.accessPage(view.Cell{create}, view.NewCard("", r.paged(t, out.GetNextAfter())), r.deletedPoliciesCard()), err
}

func (r *request) policyText(name string) (string, error) {
	out, err := r.auth().ReadPolicy(r.ctx, &conclavev1.ReadPolicyRequest{Name: name})
	return out.GetPolicy(), err
}

func seenPolicy(text string) seen {
	if text == "" {
		return seenMissing
	}
	return seen(encode(fields{"policy": text}))
}

func policyPage(r *request) (page *view.Page, err error) {
	name, stored := r.query.Get("name"), ""
	page = &view.Page{Title: "New policy", Crumbs: crumb("Policies", "access/policies")}
	nameField := view.Field{Name: "name", Label: "Name", Value: name, Required: true, Mono: true}
	if name != "" {
		if stored, err = r.policyText(name); err != nil && (!r.query.Has("version") || unlessMissing(err) != nil) { // a version restores a deleted policy
			return nil, err
		}
		r.prefetch("update "+policyPath+name, "delete "+policyPath+name, "update "+whatIfPath+name)
		page, nameField.Control = r.policyFrame(name, stored != ""), view.Hidden
		if denial := r.denial("update " + policyPath + name); denial != "" && !r.posted() {
			page.Actions = view.Cell{view.Button("Edit", "").Unless(denial)}
			return page.Add(view.NewCard("Rules", numbered(stored))), nil
		}
		remove := view.Button("Delete", link("access/policy/delete", "name", name)).Danger()
		page.Actions = view.Cell{remove.Unless(r.denial("delete " + policyPath + name)).If(name != "default" && stored != "")}
	}
	form := &view.Form{
		Fields: []view.Field{seenPolicy(stored).field(), nameField, {
			Control: view.Editor, Name: "policy", Label: "Policy in HCL", Value: stored, Required: true,
			Placeholder: "path \"secret/data/app/*\" {\n  capabilities = [\"read\"]\n}",
			Help:        "“What if” replays the requests of the last 30 days against these rules, and saves nothing.",
		}, attemptField()},
		Buttons: []view.Submit{{Text: "What if", Do: "what-if", Secondary: true, Denial: r.replayDenial(cmp.Or(name, "{name}"))}, {Text: "Save", Do: "save"}},
		Command: r.command("policy write {name} policy.hcl"),
	}
	if r.query.Has("version") {
		old, err := r.policyVersion(name)
		if err != nil {
			return nil, err
		}
		form.Fields[2].Value, page.Lead = old.Policy, fmt.Sprintf("This is the text of version %d. Save it to roll back.", old.Version)
	}
	page.Add(view.NewCard("", form))
	r.submit(form, func() error {
		outcome, err := r.applyPolicy(&form.Fields[0])
		if excerpt := errorLines(r.text("policy"), err); excerpt != nil {
			outcome = view.NewCard("Error", excerpt)
		}
		page.Add(view.Results{outcome})
		return err
	})
	return page, nil
}

func (r *request) replayDenial(name string) string {
	return r.denial("update "+whatIfPath+name, mayAudit)
}

// applyPolicy shows another person's text after a conflict, and the form has then seen that text.
func (r *request) applyPolicy(known *view.Field) (view.Block, error) {
	name, text := r.field("name"), r.text("policy")
	if name == "" || strings.Trim(name, "/") != name {
		return nil, fault.New(fault.Invalid, "enter a name for the policy, without a slash at its start or end")
	}
	if r.action() != "save" {
		card := view.NewCard("What would change")
		if err := r.replay(card, name, text); err != nil {
			return nil, err
		}
		return card, nil
	}
	if _, err := r.sendIfUnchanged("write", policyPath+name, fields{"policy": text}); !isStale(err) {
		return nil, r.finish(err, policyLink(name), "Saved the policy %s.", name)
	}
	stored, err := r.policyText(name)
	if unlessMissing(err) != nil {
		return nil, err
	}
	*known = seenPolicy(stored).field()
	return view.NewCard("The stored policy", numbered(stored)),
		fault.New(fault.Conflict, "nothing was saved, because somebody else has written this policy. It is shown below. Save again to replace it.")
}

func numbered(text string) (all view.Listing) {
	for line := range strings.Lines(text) {
		all = append(all, view.Line{Mark: strconv.Itoa(len(all) + 1), Text: strings.TrimRight(line, "\r\n")})
	}
	return all
}

// errorLines returns the lines around the one that an error names, or nil.
func errorLines(text string, err error) view.Listing {
	e, all := fault.From(err), numbered(text)
	if e == nil || e.Code != fault.PolicyInvalid || len(all) == 0 {
		return nil
	}
	n, _ := strconv.Atoi(e.Details["line"])
	i := min(max(n, 1), len(all)) - 1
	all[i].Tone, all[i].Note = view.Bad, explain(err)
	return all[max(i-2, 0):min(i+3, len(all))]
}

// replayTime is how long a replay continues. A node allows a request one minute.
const replayTime = 20 * time.Second

// replay shows how a text would have changed the outcome of past requests.
func (r *request) replay(c *view.Card, name, text string) (err error) {
	out := new(conclavev1.WhatIfResponse)
	for start, first := time.Now(), true; first || out.Continuation != "" && time.Since(start) < replayTime; first = false {
		if out, err = call[conclavev1.WhatIfResponse](r, "write", whatIfPath+name, fields{"policy": text, "continuation": out.Continuation}); err != nil {
			return err
		}
	}
	t := view.NewTable("Caller", "Status", "Requests", "Examples", "Last").Or("No replayed request would change", "", "")
	add := func(outcome view.Span, callers []*conclavev1.AffectedCaller) {
		for _, a := range callers[:min(len(callers), pageSize)] {
			t.Add(a.IdentityName, outcome, number(a.Requests), each(a.Examples, view.Detail), view.Time(a.Last))
		}
	}
	add(view.Badge(view.Bad, "Would be denied"), out.Denied.GetCallers())
	add(view.Badge(view.Warn, "Would be allowed"), out.Allowed.GetCallers())
	c.Note = fmt.Sprintf("Of %s, %s would newly be denied and %s newly allowed.",
		plural(out.Coverage.GetReplayed(), "replayed request"), number(out.Denied.GetRequests()), number(out.Allowed.GetRequests()))
	if out.Continuation != "" {
		c.Add(view.Notice{Tone: view.Warn, Text: "The replay is incomplete, because the audit log is large. Run conclave policy what-if for the full result."})
	}
	var gaps view.Notes
	for _, gap := range out.Coverage.GetGaps() {
		gaps = append(gaps, "Node "+gap.Node+": "+gap.Reason)
	}
	if n := out.Coverage.GetUnknown(); n > 0 {
		gaps = append(gaps, plural(n, "request")+" could not be evaluated.")
	}
	c.Add(t, gaps)
	return nil
}

func deletePolicyPage(r *request) (*view.Page, error) {
	name := r.query.Get("name")
	form := &view.Form{Buttons: []view.Submit{{Text: "Delete policy", Danger: true}}, Cancel: policyLink(name), Command: r.command("policy delete %s", name)}
	r.submit(form, func() error {
		return r.finish(r.delete(policyPath+name), "access/policies", "Deleted the policy %s.", name)
	})
	page := &view.Page{Title: "Delete " + name, Crumbs: crumb("Policies", "access/policies")}
	if !r.posted() && r.replayDenial(name) == "" {
		page.Add(r.card("What would change", "", func(c *view.Card) error { return r.replay(c, name, "") }))
	}
	return page.Add(view.NewCard("", view.Paragraph{view.Text("Everybody who has this policy loses its rules immediately, including its deny rules.")}, form)), nil
}
