package variables

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// effect has the views of one environment before and after a buffered change. Every warning and
// rejection about layers derives from it. It compares origins and names, and never values.
type effect struct {
	config
	before, after *reference.Environment
	// readable says that the caller may learn the environment's name and its variables.
	readable bool
}

// findEffects sets p.effects: that on the written environment, or for a shared set, those on its
// includers. An environment without sets and references has none.
func (r *request) findEffects(p *change) (err error) {
	stored, caller := r.Variables.Exempt(r.tx.View.Begin(false), r.call.Now, guard.Bookkeeping), r.query()
	written := r.Variables.Exempt(r.tx, r.call.Now, guard.Bookkeeping)
	viewOf := func(config reference.Place, changed *variables.Query) *reference.Environment {
		read := func(at reference.Place) (reference.Content, error) {
			switch {
			case at == p.place():
				return changed.Content(at)
			case variables.AppOf(r.tx.View, at) != "":
				return stored.Content(at)
			}
			return caller.Content(at)
		}
		own, _ := read(config) // it is empty before the first write
		return reference.EnvironmentOf(config, reference.Layers{Service: own}, read)
	}
	var configs []reference.Place
	if variables.IsSet(r.tx.View, p.app) {
		configs, err = stored.IncludingConfigs(p.place())
	} else if len(p.references)+len(p.before.includes()) > 0 {
		configs = append(configs, p.place())
	}
	for _, at := range configs {
		c := r.configAt(path.Dir(at.Path), at.Mount)
		p.effects = append(p.effects, effect{c, viewOf(at, stored), viewOf(at, written), at == p.place() || caller.MayRead(at) == nil})
	}
	return err
}

// checkEffects rejects a change that removes a variable which a reference names, and adds the notes
// about layers.
func (r *request) checkEffects(p *change) error {
	changed := map[string]bool{}
	for _, name := range namesIn(p.VariableChanges) {
		changed[name] = true
	}
	for _, x := range p.effects {
		if err := x.checkBroken(p, changed); err != nil {
			return err
		}
		if x.app == p.app {
			return r.noteOwnEffect(p, x, changed)
		}
	}
	return r.noteEffectsOfSet(p, changed)
}

// checkBroken looks only at what the change breaks, so that an old mistake blocks no other change.
func (x effect) checkBroken(p *change, changed map[string]bool) error {
	isOwn := x.app == p.app
	for _, v := range x.after.Entries {
		name := x.after.Lacks(v)
		isWritten := isOwn && changed[v.Name]
		switch {
		case name == "", x.before.Lacks(x.before.Entry(v.Name)) != "" && !isWritten:
		case x.after.Entry(name) != nil && isOwn:
			p.unfit[v.Name] = fmt.Errorf("it refers to %s, which is a reference itself", name)
		case x.after.Entry(name) != nil: // core rejects every write of a set that breaks a service
		case isOwn:
			return invalid("%s refers to %s, which neither the service nor its sets would have; set or unset them together", v.Name, name)
		case x.readable:
			return fault.New(fault.Precondition, "%s of %s refers to %s, and would keep it from starting; change that variable first", v.Name, path.Dir(x.app), name)
		default:
			return fault.New(fault.Precondition, "a service that you cannot read refers to %s, and would no longer start; ask an admin of the team to change it first", name)
		}
	}
	return nil
}

// noteOwnEffect names the variables that begin to come from a set, or to hide one of its variables.
func (r *request) noteOwnEffect(p *change, x effect, changed map[string]bool) error {
	var written []*reference.Entry
	for _, v := range x.after.Entries {
		was := x.before.Entry(v.Name)
		hidSameSet := was.Is(v.Origin) && was.HiddenSet() == v.HiddenSet()
		switch {
		case was != nil && was.Origin != v.Origin && v.Set() != "":
			r.notes = append(r.notes, v.Name+" now comes from "+v.Set())
		case v.Is(reference.FromService) && v.HiddenSet() != "" && !hidSameSet:
			r.notes = append(r.notes, v.Name+" overrides the variable of "+v.HiddenSet()+"; '"+x.scope().Command("env unset %s", v.Name)+"' uses that one")
		}
		if changed[v.Name] || !was.Is(v.Origin) {
			written = append(written, v)
		}
	}
	r.noteLostShared(x)
	unguarded, err := r.query().UnguardedTargets(x.place(), written)
	r.notes = append(r.notes, unguarded...)
	if err != nil || len(x.before.Sets) > 0 || len(x.after.Sets) == 0 {
		return err
	}
	servesAWS, err := awssession.Enabled(r.tx)
	if servesAWS {
		r.notes = append(r.notes, "a program that uses Conclave in place of AWS Secrets Manager cannot get shared sets, and can no longer read these variables")
	}
	return err
}

// noteLostShared names the variables that an environment loses with a set.
func (r *request) noteLostShared(x effect) {
	for _, set := range x.before.Sets {
		lost := slices.DeleteFunc(x.before.From(reference.Origin(set.Name)), func(name string) bool { return x.after.Entry(name) != nil })
		if len(lost) == 0 {
			continue
		}
		names := "the variables"
		if r.maySeeNames(r.configAt(set.Name+"/"+path.Base(x.app), x.mountPath)) {
			names = strings.Join(lost, ", ")
		}
		r.notes = append(r.notes, "programs no longer get "+names+" of the shared set "+set.Name)
	}
}

// maxHidden is how many hidden variables the notes of one change name.
const maxHidden = 20

// noteEffectsOfSet names the includers that a change of a set reaches, and those that keep their
// own values. It only counts those that the caller cannot read.
func (r *request) noteEffectsOfSet(p *change, changed map[string]bool) error {
	set, names := reference.Origin(path.Dir(p.app)), namesIn(p.VariableChanges)
	var reached []*conclavev1.Dependent
	var hidden []string
	unreadable := 0
	for _, x := range p.effects {
		if !x.readable {
			unreadable++
			continue
		}
		if slices.ContainsFunc(names, func(name string) bool { return x.before.Entry(name).Is(set) || x.after.Entry(name).Is(set) }) {
			reached = append(reached, &conclavev1.Dependent{Service: path.Dir(x.app), Environment: path.Base(x.app)})
		}
		for _, name := range slices.Concat(p.Added, p.Changed) {
			switch v := x.after.AnyCase(name); {
			case v == nil || v.Is(set):
			case v.Is(reference.FromService):
				hidden = append(hidden, name+" does not reach "+x.String()+", which has its own; '"+x.scope().Command("env unset %s", v.Name)+"' uses the shared one")
			default:
				hidden = append(hidden, name+" does not reach "+x.String()+", which gets it from "+v.Set())
			}
		}
	}
	if services := reference.Services(reached, unreadable); services != "" {
		r.notes = append(r.notes, "this changes the variables of "+services+", whose programs restart")
	}
	r.notes = append(r.notes, hidden[:min(len(hidden), maxHidden)]...)
	if len(hidden) > maxHidden {
		r.notes = append(r.notes, fmt.Sprintf("%d more variables of services hide one that this changes", len(hidden)-maxHidden))
	}
	return r.noteUnguardedInSet(p, changed)
}

// noteUnguardedInSet names the targets of a set's written references that the approvals of an
// includer do not cover.
func (r *request) noteUnguardedInSet(p *change, changed map[string]bool) error {
	q := r.query()
	for _, x := range p.effects {
		written := slices.DeleteFunc(slices.Clone(x.after.Entries), func(v *reference.Entry) bool { return !changed[v.Name] || v.Set() != path.Dir(p.app) })
		unguarded, err := q.UnguardedTargets(x.place(), written)
		if err != nil {
			return err
		}
		where := "a service that you cannot read"
		if x.readable {
			where = x.String()
		}
		for _, text := range unguarded {
			if text = "in " + where + ", " + text; !slices.Contains(r.notes, text) {
				r.notes = append(r.notes, text)
			}
		}
	}
	return nil
}

// warnOfUsers adds the references in other layers that use a changed variable. A changed host would
// receive their credentials.
func (p *change) warnOfUsers() {
	users, unreadable := map[string][]string{}, 0
	for _, x := range p.effects {
		if !x.readable {
			unreadable++
			continue
		}
		for _, entry := range x.after.Entries {
			v := x.after.Resolve(entry)
			for _, s := range v.Sources[1:] {
				if v.Sources[0].Place != p.place() && s.Place == p.place() {
					users[s.Field] = append(users[s.Field], "is used by "+v.Name+" of "+cmp.Or(v.Set, path.Dir(x.app))+otherCredentials(v, s.Field))
				}
			}
		}
	}
	for _, e := range p.View.Entries {
		texts := slices.Compact(users[e.Name])
		if unreadable > 0 {
			texts = append(texts, fmt.Sprintf("may be used by the references of services that you cannot read (%d)", unreadable))
		}
		for _, text := range texts {
			if e.Action != "unchanged" {
				e.Warnings = append(e.Warnings, &conclavev1.ChangeWarning{Kind: "used-by", Text: text})
			}
		}
	}
}

func otherCredentials(v reference.Variable, except string) string {
	var names []string
	for _, s := range v.Sources {
		if s.Field != except && (len(s.Credentials) > 0 || s.Issued()) {
			names = append(names, s.Field)
		}
	}
	if names == nil {
		return ""
	}
	return ", which also includes the credential " + strings.Join(access.Sorted(names), ", ")
}
