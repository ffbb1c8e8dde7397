package variables

import (
	"maps"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// A value keeps its kind and its approval requirement when a change gives it another name or
// environment. marks.go carries its leak mark. See docs/internals/design/secrets.md#protections.

// checkRequirements rejects a promotion that would make values readable with fewer approvals.
// Copying the requirement instead would stop the destination's programs.
func (r *request) checkRequirements(from, to config) error {
	if r.call.Permit(engine.ImpliedRequest{Verb: engine.Read, Path: from.in("data"), Input: new(conclavev1.GetRequest)}) != nil {
		return nil // the read is denied
	}
	covers, err := approval.Covers(r.tx, mount.Subject{Mount: to.mount, Name: to.name()}, mount.Subject{Mount: from.mount, Name: from.name()})
	if err != nil || covers {
		return err
	}
	return fault.New(fault.Precondition, "%s requires approval, and its values would lose that in %s; give %[2]s its own values, "+
		"or the same requirement with 'conclave approval require %[3]s'", from, to, advice.Quote(to.path()))
}

func (k kinds) declaresCredential(name string) bool { return k[name] == string(reference.Credential) }

// hasCredential reports whether a variable stores one itself.
func (k kinds) hasCredential(name string, v value) bool {
	declared := reference.Declared(k[name], v.file)
	if v.reference != nil {
		return len(reference.InText(v.reference, declared)) > 0
	}
	credentials, _ := reference.Classify(name, v.text(), declared)
	return len(credentials) > 0
}

// with returns the kinds after some variables are declared credentials.
func (k kinds) with(credentials []string) kinds {
	all := kinds{}
	maps.Copy(all, k)
	for _, name := range credentials {
		all[name] = string(reference.Credential)
	}
	return all
}

// carryKinds sets p.credentials. Only a declared rename carries a setting; see carryAnnotations.
func (r *request) carryKinds(p *change, in *conclavev1.ChangeVariablesRequest) error {
	if len(p.Changed)+len(p.Removed)+len(r.promoted) == 0 {
		return nil
	}
	k, err := r.kindsOf(p.config)
	if err != nil {
		return err
	}
	atSource, err := r.kindsOf(r.sibling(p.config, in.From))
	if err != nil {
		return err
	}
	atSource = atSource.with(r.proposed.GetCredentials())
	promoted := slices.DeleteFunc(slices.Clone(r.promoted), func(name string) bool { return !atSource.declaresCredential(name) })
	p.credentials = slices.DeleteFunc(append(promoted, p.renamedCredentials(k)...), k.declaresCredential)
	return nil
}

// renamedCredentials returns the variables that need a declaration because they get a credential
// which another name loses.
func (p *change) renamedCredentials(k kinds) (names []string) {
	isDeclared := map[string]bool{} // by the text of each credential that loses its name
	for _, name := range slices.Concat(p.Changed, p.Removed) {
		v := p.before[name]
		text := v.verbatim()
		losesName := text != "" && text != p.after[name].verbatim()
		if losesName && (k.declaresCredential(name) || k.hasCredential(name, v)) {
			isDeclared[text] = isDeclared[text] || k.declaresCredential(name)
		}
	}
	for _, name := range slices.Concat(p.Added, p.Changed) {
		v := p.after[name]
		if declared, isRenamed := isDeclared[v.verbatim()]; declared || isRenamed && !k.hasCredential(name, v) {
			names = append(names, name)
		}
	}
	return names
}

// declare stores p.moved and p.credentials, after the variables are written.
func (p *change) declare(call *engine.Call) error {
	if len(p.moved)+len(p.credentials) == 0 {
		return nil
	}
	all := slices.Clone(p.moved)
	for _, name := range p.credentials {
		all = append(all, &conclavev1.AnnotateVariableRequest{Variable: name, Declared: new(string(reference.Credential))})
	}
	return p.mount.Engine.Credentials.Values.Annotate(call, all...)
}
