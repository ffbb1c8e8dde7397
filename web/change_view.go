package web

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// with returns a copy of an input that has more fields.
func with(in, more fields) fields {
	all := fields{}
	maps.Copy(all, in)
	maps.Copy(all, more)
	return all
}

// entriesOf has only names and actions for changes without a view, such as a proposal.
func entriesOf(c *conclavev1.VariableChanges) (all []*conclavev1.ChangeEntry) {
	if c.View != nil {
		return c.View.Entries
	}
	for action, names := range map[string][]string{"add": c.Added, "change": c.Changed, "remove": c.Removed} {
		for _, name := range names {
			all = append(all, &conclavev1.ChangeEntry{Name: name, Action: action})
		}
	}
	slices.SortFunc(all, func(a, b *conclavev1.ChangeEntry) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// warnedOf returns the variables that have a kind of warning.
func warnedOf(c *conclavev1.VariableChanges, kind string) (names []string) {
	for _, x := range entriesOf(c) {
		if slices.ContainsFunc(x.Warnings, func(w *conclavev1.ChangeWarning) bool { return w.Kind == kind }) {
			names = append(names, x.Name)
		}
	}
	return names
}

var actionStates = map[string]string{"add": "added", "change": "changed", "remove": "removed"}

// changeView renders every edit, import, promotion, rollback, version and proposal. adjust can be
// nil.
func changeView(c *conclavev1.VariableChanges, adjust func(*conclavev1.ChangeEntry, *view.Change)) []view.Block {
	var rows view.Changes
	var unchanged []string
	for _, x := range entriesOf(c) {
		if x.Action == "unchanged" && x.Warnings == nil {
			unchanged = append(unchanged, x.Name)
			continue
		}
		row := view.Change{
			Name: x.Name, Action: badge(cmp.Or(actionStates[x.Action], x.Action)),
			Before: shownValue(x.Before).If(x.Action != "add"), After: shownValue(x.After).If(x.Action != "remove"),
			Aside: view.Cell{view.Tag("reference").If(x.Reference), view.Muted("from " + x.Origin).If(x.Origin != "")},
		}
		if adjust != nil {
			adjust(x, &row)
		}
		for _, w := range x.Warnings {
			row.Warnings = append(row.Warnings, capitalize(w.Text))
		}
		rows = append(rows, row)
	}
	// A long list must not bury its warnings.
	slices.SortStableFunc(rows, func(a, b view.Change) int { return min(len(b.Warnings), 1) - min(len(a.Warnings), 1) })
	blocks := append(warnings(c.Notes), rows)
	for _, role := range c.Roles {
		blocks = append(blocks, view.Facts{}.With("Role", view.Cell{view.Path(role.Path), view.Detail(strings.Join(role.Terms, " "))}).
			With("Issuer to trust", view.Mono(role.Issuer)).With("Subject to require", view.Mono(role.Subject)).With("Audience to require", view.Mono(role.Audience)))
	}
	var notes view.Notes
	if unchanged != nil {
		notes = append(notes, "Unchanged: "+firstNames(unchanged))
	}
	if n := c.View.GetRunning(); n > 0 && rows != nil {
		notes = append(notes, "Programs that use this environment, and receive the change: "+number(n)+". One that has crashed may still be counted.")
	}
	if forecast := c.View.GetRollout(); forecast != "" {
		notes = append(notes, forecast)
	}
	return append(blocks, notes)
}

// shownValue quotes a value with characters that a reviewer would not see.
func shownValue(value *string) view.Span {
	switch {
	case value == nil:
		return view.Masked()
	case *value == "":
		return view.Muted("empty")
	case *value != strings.TrimSpace(*value), strings.ContainsFunc(*value, func(c rune) bool { return c != '\n' && !unicode.IsPrint(c) }):
		return view.Mono(strconv.Quote(*value))
	}
	return view.Mono(*value)
}

func firstNames(names []string) string {
	const most = 12
	if len(names) > most {
		return strings.Join(names[:most], ", ") + " and " + number(len(names)-most) + " more"
	}
	return strings.Join(names, ", ")
}

func (r *request) summaryOf(c *conclavev1.VariableChanges) string {
	var parts []string
	add := func(verb string, names []string) {
		if len(names) > 0 {
			parts = append(parts, verb+" "+firstNames(names))
		}
	}
	add("added", c.Added)
	add("changed", c.Changed)
	add("removed", c.Removed)
	add("can now read", r.titlesOf(c.Granted))
	return cmp.Or(strings.Join(parts, "; "), "nothing changed")
}
