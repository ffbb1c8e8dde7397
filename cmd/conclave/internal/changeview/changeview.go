// Package changeview prints changes of variables for edits, history and approvals.
package changeview

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/reference"
)

const hidden = "(hidden)"

var signs = map[string]string{"add": "+", "change": "~", "remove": "-", "unchanged": "="}

// Text returns a line for each variable, warning and note.
func Text(v *conclavev1.VariableChanges) string {
	var text strings.Builder
	line := func(format string, args ...any) {
		text.WriteString(cli.Printable(fmt.Sprintf(format, args...)) + "\n")
	}
	if v.View == nil { // the request did not ask for one
		line("%s", Summary(v))
	}
	width := 0
	for _, e := range v.View.GetEntries() {
		width = max(width, len(e.Name))
	}
	for _, e := range v.View.GetEntries() {
		line("%s %-*s  %s", signs[e.Action], width, e.Name, values(e))
		for _, w := range e.Warnings {
			line("  ! %s", w.Text)
		}
	}
	for _, note := range v.Notes {
		line("Note: %s", note)
	}
	if n := v.View.GetRunning(); n > 0 {
		line("Programs that may be running with this environment: %d", n)
	}
	if forecast := v.View.GetRollout(); forecast != "" {
		line("%s", forecast)
	}
	return text.String() + Roles(v.Roles)
}

// Roles says what programs get from each role, and what must trust its tokens.
func Roles(roles []*conclavev1.IssuingRole) string {
	var b strings.Builder
	for _, r := range roles {
		for _, sentence := range r.Terms {
			fmt.Fprintln(&b, cli.Printable(sentence))
		}
		if r.Issuer != "" {
			fmt.Fprintf(&b, "Have the other side trust all three:\n  Issuer    %s\n  Subject   %s\n  Audience  %s\n",
				cli.Printable(r.Issuer), cli.Printable(r.Subject), cli.Printable(r.Audience))
		}
	}
	return b.String()
}

func values(e *conclavev1.ChangeEntry) string {
	text := value(e.After)
	switch e.Action {
	case "unchanged":
		return "unchanged"
	case "remove":
		return value(e.Before)
	case "change":
		text = value(e.Before) + " -> " + text
	}
	if e.Reference {
		text += " (reference)"
	}
	if e.Origin != "" {
		text += ", from " + e.Origin
	}
	return text
}

// value quotes whatever could pass for a part of the view, or for another value.
func value(text *string) string {
	if text == nil {
		return hidden
	}
	if quoted := strconv.Quote(*text); *text == "" || *text == hidden || strings.ContainsAny(quoted, ` \`) {
		return quoted
	}
	return *text
}

// Summary names the changes in one line.
func Summary(v *conclavev1.VariableChanges) string {
	var parts []string
	add := func(verb string, names []string) {
		if len(names) > 0 {
			parts = append(parts, verb+" "+cli.Printable(strings.Join(names, ", ")))
		}
	}
	add("added", v.Added)
	add("changed", v.Changed)
	add("removed", v.Removed)
	granted := slices.DeleteFunc(slices.Clone(v.Granted), func(at string) bool { // an added set implies that
		return path.Base(at) == reference.Config && slices.ContainsFunc(v.Added, func(set string) bool {
			return reference.IsSetName(set) && strings.HasSuffix(path.Dir(path.Dir(at)), "/"+set)
		})
	})
	if len(v.Roles) > 0 {
		add("granted access to", granted)
	} else {
		add("granted read access to", granted)
	}
	return cmp.Or(strings.Join(parts, "; "), "no changes")
}

// Warns reports whether a view has a warning of one of the kinds.
func Warns(v *conclavev1.VariableChanges, kinds ...string) bool {
	for _, e := range v.View.GetEntries() {
		for _, w := range e.Warnings {
			if slices.Contains(kinds, w.Kind) {
				return true
			}
		}
	}
	return false
}
