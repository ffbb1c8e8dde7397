package variables

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

const (
	// maxShown is the longest setting in a view. A longer one is hidden, because a shortened value
	// could conceal the difference.
	maxShown = variables.MaxShown
	// A history has the values of this many versions, up to this many bytes of opened variables.
	maxDescribed, maxDescribedBytes = 50, 2 << 20

	replacesReference = "was a reference, and no longer follows the changes of its target"
	cannotStart       = "keeps programs from starting, and running ones from taking changes: "
	isLeaked          = "has a leaked value after this change; revoke it at its issuer, and store a new one"
)

// kinds are the declared kinds of variables, by name.
type kinds map[string]string

func (r *request) kindsOf(c config) (kinds, error) {
	if c.mount == nil || r.versionOf(c) == 0 {
		return nil, nil
	}
	return c.mount.Engine.Credentials.Values.Declarations(r.callTo(c.mount, c.name()))
}

// show returns a setting, or the text of a reference without its credentials, and otherwise nil.
func (k kinds) show(name string, v value) *string {
	if v.withheld {
		return nil
	}
	if v.reference == nil {
		if !v.isSet() || len(v.text()) > maxShown || k.hasCredential(name, v) {
			return nil
		}
		return new(v.verbatim())
	}
	if reference.IsInclusion(v.reference) {
		return new(fmt.Sprint("shared set number ", v.reference.SetRank))
	}
	masked := new(conclavev1.Reference)
	hasCredential := k.hasCredential(name, v)
	for _, p := range v.reference.Parts {
		// The whole text is masked, because a password can be encoded, or continue after a target.
		if p.Field == "" && hasCredential {
			p = &conclavev1.ReferencePart{Text: "***"}
		}
		masked.Parts = append(masked.Parts, p)
	}
	return new(reference.Text(masked))
}

// verbatim returns a literal, or the text of a reference.
func (v value) verbatim() string {
	if v.reference != nil {
		return reference.Text(v.reference)
	}
	return strings.ToValidUTF8(string(v.text()), "\uFFFD")
}

func (v value) isEmpty() bool { return v.literal != nil && len(v.text()) == 0 }

// viewOf has an entry for each difference, and for the requested names that stay the same.
func viewOf(changes *conclavev1.VariableChanges, requested []string, k kinds, before, after set) *conclavev1.ChangeView {
	actions, view := map[string]string{}, new(conclavev1.ChangeView)
	for action, names := range map[string][]string{"add": changes.Added, "change": changes.Changed, "remove": changes.Removed} {
		for _, name := range names {
			actions[name] = action
		}
	}
	for _, name := range access.Sorted(append(namesIn(changes), requested...)) {
		e := &conclavev1.ChangeEntry{
			Name: name, Action: cmp.Or(actions[name], "unchanged"), Reference: after[name].reference != nil,
			Before: k.show(name, before[name]), After: k.show(name, after[name]),
		}
		switch was, is := before[name], after[name]; {
		case reference.IsSetName(name) && e.Action == "add": // its number matters only to a new order
			e.After = new("shared set")
		case reference.IsSetName(name) && e.Action == "remove":
			e.Before = new("shared set")
		case is.file && !was.file && (was.isSet() || e.Action == "add"):
			e.Warnings = []*conclavev1.ChangeWarning{{Kind: "file", Text: "becomes a file, whose path programs receive"}}
		case was.file && !is.file && is.isSet():
			e.Warnings = []*conclavev1.ChangeWarning{{Kind: "file", Text: "is no longer a file, so programs receive the value itself"}}
			if was.verbatim() == is.verbatim() {
				e.After = e.Before // hidden contents stay hidden
			}
		}
		view.Entries = append(view.Entries, e)
	}
	return view
}

// viewRequest describes a request, with the origin of each value.
func (r *request) viewRequest(p *change, in *conclavev1.ChangeVariablesRequest, k kinds) (*conclavev1.ChangeView, error) {
	atSource, err := r.kindsOf(r.sibling(p.config, in.From))
	if err != nil {
		return nil, err
	}
	promoted, requested := access.Sorted(r.promoted), append([]string{in.Restore}, r.promoted...)
	for _, v := range r.assigned {
		requested = append(requested, v.Name)
	}
	view := viewOf(p.VariableChanges, slices.DeleteFunc(requested, func(name string) bool { return !p.after[name].isSet() }), k, p.before, p.after)
	former := map[string]string{}
	for old, name := range r.renamed {
		former[name] = old
	}
	for _, e := range view.Entries {
		if old := former[e.Name]; old != "" {
			e.Origin = old
			if k.show(old, p.before[old]) == nil && !e.Reference {
				e.After = nil
			}
		} else if _, isPromoted := slices.BinarySearch(promoted, e.Name); isPromoted {
			e.Origin = in.From
			if atSource[e.Name] != "" && !k.declaresCredential(e.Name) {
				e.After = atSource.show(e.Name, p.after[e.Name])
			}
		} else if n := cmp.Or(in.Rollback, p.GetValueVersion()); n != 0 && e.Action != "remove" {
			e.Origin = fmt.Sprint("version ", n)
		}
	}
	return view, nil
}

// addView describes a dry run to a caller who can read the environment.
func (r *request) addView(p *change, in *conclavev1.ChangeVariablesRequest) error {
	k, err := r.kindsOf(p.config)
	if err != nil {
		return err
	}
	k = k.with(p.credentials)
	for _, moved := range p.moved {
		if moved.Declared != nil && !slices.Contains(p.credentials, moved.Variable) {
			k[moved.Variable] = *moved.Declared
		}
	}
	if p.View, err = r.viewRequest(p, in, k); err != nil {
		return err
	}
	users := p.after.users()
	for _, e := range p.View.Entries {
		p.addWarnings(e, k, users[e.Name])
	}
	p.warnOfUsers()
	if text, err := r.forecast(p); err != nil {
		return err
	} else if text != "" && p.writes {
		p.View.Rollout = &text
	}
	if !r.may(policy.Read, p.in("metadata")) {
		return nil
	}
	census, err := r.Readers.Of(r.tx.View, p.mount.Prefix+p.name())
	for _, reader := range census.Current {
		if reader.HasConfirmed() && reader.State == readers.Running {
			p.View.Running++
		}
	}
	return err
}

func (p *change) addWarnings(e *conclavev1.ChangeEntry, k kinds, users []string) {
	before, after := p.before[e.Name], p.after[e.Name]
	warn := func(applies bool, kind, text string) {
		if applies {
			e.Warnings = append(e.Warnings, &conclavev1.ChangeWarning{Kind: kind, Text: text})
		}
	}
	if after.reference != nil {
		for _, g := range grantsFor([]*conclavev1.Reference{after.reference}) {
			target := g.Path
			if reference.IsInclusion(after.reference) {
				target = "the shared set " + e.Name
			}
			warn(slices.Contains(p.Granted, g.Path), "grants", "gives the service access to "+target)
		}
	}
	if e.Action == "unchanged" {
		return
	}
	warn(slices.Contains(p.conflicts, e.Name), "conflict", "was changed by somebody else meanwhile")
	warn(after.isEmpty() && before.isSet() && !before.isEmpty(), "empty", "becomes empty")
	warn(before.reference != nil && after.literal != nil, "replaces-reference", replacesReference)
	warn(slices.Contains(p.leaked, e.Name), "leaked", isLeaked)
	warn(p.unfit[e.Name] != nil, "broken", fmt.Sprint(cannotStart, p.unfit[e.Name]))
	included := p.after.included(e.Name, "", k)
	warn(included != "", "includes", "includes "+included)
	for _, user := range users {
		text := "is used by " + user + "=" + *k.show(user, p.after[user])
		if included := p.after.included(user, e.Name, k); included != "" {
			text += ", which also includes " + included
		}
		warn(true, "used-by", text)
	}
}

// users returns the references that use each variable.
func (s set) users() map[string][]string {
	all := map[string][]string{}
	for _, name := range s.names() {
		for _, p := range s[name].reference.GetParts() {
			namesVariable := p.Path == "" && p.Field != ""
			if namesVariable && !reference.IsSetName(name) && !slices.Contains(all[p.Field], name) {
				all[p.Field] = append(all[p.Field], name)
			}
		}
	}
	return all
}

// included names what a reference would disclose if its host were the wrong one.
func (s set) included(name, except string, k kinds) string {
	if reference.IsSetName(name) {
		return ""
	}
	var all []string
	for _, p := range s[name].reference.GetParts() {
		if p.Path != "" {
			all = append(all, reference.Target(p))
		} else if p.Field != "" && p.Field != except && k.show(p.Field, s[p.Field]) == nil {
			all = append(all, "the credential "+p.Field)
		}
	}
	if except != "" && len(reference.InText(s[name].reference, reference.Kind(k[name]))) > 0 {
		all = append(all, "a credential in its text")
	}
	return strings.Join(access.Sorted(all), ", ")
}

// addHistoryViews describes the changes of one variable, or of all for "". The values of a version
// that is gone or denied are hidden.
func (r *request) addHistoryViews(c config, versions []*conclavev1.VariableChanges, name string) error {
	k, err := r.kindsOf(c)
	if err != nil {
		return err
	}
	opened, size := map[uint32]set{0: nil}, 0
	open := func(n uint32) set {
		read := engine.ImpliedRequest{Verb: engine.Read, Path: c.in("data"), Input: &conclavev1.GetRequest{Version: n}}
		if _, known := opened[n]; !known && size < maxDescribedBytes && r.call.Permit(read) == nil {
			opened[n], _ = r.load(c, n)
			for _, v := range opened[n] {
				size += len(v.verbatim())
			}
		}
		return opened[n]
	}
	for i, v := range versions {
		var before, after set
		if i < maxDescribed {
			previous := v.Version - 1
			if name != "" && i+1 < len(versions) {
				previous = versions[i+1].GetValueVersion()
			}
			after, before = open(cmp.Or(v.GetValueVersion(), v.Version)), open(previous)
		}
		v.View = viewOf(v, nil, k, before, after)
		v.View.Entries = slices.DeleteFunc(v.View.Entries, func(e *conclavev1.ChangeEntry) bool { return name != "" && e.Name != name })
	}
	return nil
}
