package web

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const historyPath = "sys/policies/history/"

func (r *request) policyFrame(name string, exists bool) *view.Page {
	tabs := []destination{{"Rules", "access/policy", ""}, {"History", "access/policy/history", "read " + historyPath + name}}
	if !exists {
		tabs = tabs[1:]
	}
	return &view.Page{Title: name, Path: true, Badges: view.Cell{badge("deleted").If(!exists)}, Crumbs: crumb("Policies", "access/policies"), Tabs: r.tabs(tabs, "name", name)}
}

// deletedPoliciesCard is nil if there are none.
func (r *request) deletedPoliciesCard() view.Block {
	route := strings.TrimSuffix(historyPath, "/")
	return r.card("Deleted policies", "list "+route, func(c *view.Card) error {
		out, err := list[names](r, route, fields{"after": r.query.Get("deleted"), "limit": pageSize})
		t := view.NewTable("Deleted policy")
		for _, name := range out.Keys {
			t.Add(view.Mono(name).To(link("access/policy/history", "name", name)))
		}
		if out.Next != "" {
			t.Next = r.here("deleted", out.Next)
		}
		if len(t.Rows) > 0 {
			c.Add(t).Note = "To restore one, open a version in the editor, and save it."
		}
		return err
	})
}

// policyVersion returns the version that the URL names, with its text and changes.
func (r *request) policyVersion(name string) (*conclavev1.PolicyVersion, error) {
	n, err := parseVersion(r.query.Get("version"))
	if err != nil {
		return nil, err
	}
	out, err := read[conclavev1.PolicyHistory](r, historyPath+name, fields{"version": n})
	if err != nil || n == 0 || len(out.Versions) != 1 {
		return nil, cmp.Or[error](err, fault.New(fault.NotFound, "the policy has no such version"))
	}
	return out.Versions[0], nil
}

func historyPage(r *request) (*view.Page, error) {
	name := r.query.Get("name")
	history, err := read[conclavev1.PolicyHistory](r, historyPath+name, nil)
	if err != nil {
		return nil, err
	}
	versions := view.NewCard("Versions")
	if history.Dropped {
		versions.Note = "Older versions are no longer kept."
	}
	for _, v := range slices.Backward(history.Versions) {
		n := fmt.Sprint(v.Version)
		if !r.query.Has("version") && !v.Deleted { // the newest one that can be restored
			r.query.Set("version", n)
		}
		title := view.Cell{view.Text("Version " + n).To(r.here("version", n)), badge("deleted").If(v.Deleted)}
		versions.Add(view.Items{{Title: title, Detail: v.Author, Aside: view.Cell{view.Time(v.Time)}}})
	}
	shown, err := r.policyVersion(name)
	if err != nil {
		return nil, err
	}
	diff := view.NewCard(fmt.Sprint("Changes in version ", shown.Version), diffListing(shown.Diff))
	restore := view.Button("Open in the editor", link("access/policy", "name", name, "version", fmt.Sprint(shown.Version)))
	diff.Actions = view.Cell{restore.Unless(r.denial("update " + policyPath + name)).If(!shown.Deleted)}
	return r.policyFrame(name, !history.Versions[len(history.Versions)-1].Deleted).Add(view.Columns{Main: []view.Block{diff}, Side: []view.Block{versions}}), nil
}

func diffListing(unified string) (all view.Listing) {
	tones := map[byte]view.Tone{'+': view.Good, '-': view.Bad}
	for line := range strings.Lines(unified) {
		if line[0] == '@' {
			all = append(all, view.Line{Text: strings.TrimSpace(line), Tone: view.Neutral})
		} else if len(all) > 0 { // after the header
			all = append(all, view.Line{Mark: line[:1], Text: strings.TrimSuffix(line[1:], "\n"), Tone: tones[line[0]]})
		}
	}
	return all
}
