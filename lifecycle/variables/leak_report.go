package variables

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	resolver "github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// report describes the places, and decides which of them are marked.
func (l *leak) report(ctx context.Context) error {
	behind, err := engine.Ask(ctx, l.call, "readers", func(ctx context.Context) ([]string, error) { return l.Readers.Flush(ctx), nil })
	if err != nil {
		return err
	}
	if len(behind) > 0 {
		l.out.Notes = append(l.out.Notes, "Some nodes have not reported their latest readers.")
	}
	rotatorOf, err := l.rotations.Rotators(l.tx.View)
	if err != nil {
		return err
	}
	reads := l.Variables.As(l.tx.View.Begin(false), l.call.Now, l.caller, l.from, l.remote()) // a new reader must not repeat the request
	reads.Sieve = l.sieve
	x := exposure{new(conclavev1.VariableDetails), reads}
	for i, p := range l.places {
		rotator := rotatorOf(p.Item)
		shown := &conclavev1.LeakReport_Place{
			Path: p.Item.Path, Field: p.Field, App: resolver.AppOf(l.tx.View, p.Place), Copy: i >= l.sources, Rotatable: rotator.Name != "" && rotator.Schedule == nil,
		}
		if shown.Skipped, err = l.skips(i); err != nil {
			return err
		}
		secret, _ := reads.Open(p.Place, 0) // nil if it needs approval
		isReference := secret != nil && secret.Info[p.Field].GetReference()
		shown.Command, l.out.Places = replacement(shown, p, isReference), append(l.out.Places, shown)
		if s := rotator.Schedule.GetSettings(); s != nil && slices.Contains([]string{s.Field, s.IdField, s.PreviousField}, p.Field) {
			shown.Scheduled, shown.Rotatable, shown.Command = true, !rotator.LacksWorker(), rotation.AfterLeak(s, rotator.LacksWorker())
		}
		if p.Guessable || i >= maxMarked {
			continue
		}
		if shown.App != "" {
			l.out.UsedBy = append(l.out.UsedBy, shown.App)
		}
		if shown.App == "" || resolver.IsSet(l.tx.View, shown.App) {
			err = x.addUsers(p.Place, p.Field)
		}
		if err != nil {
			return err
		}
	}
	var sources []reference.Source
	for _, p := range l.places[:l.sources] {
		sources = append(sources, reference.Source{Place: p.Place, Field: p.Field, Credentials: p.Values})
	}
	if err := x.addHolders(ctx, sources); err != nil {
		return err
	}
	l.summarize(x)
	return nil
}

// summarize merges the variables of each app, and the hosts of each reader.
func (l *leak) summarize(x exposure) {
	for _, u := range x.Users {
		l.out.UsedBy = append(l.out.UsedBy, u.Service+"/"+u.Environment)
	}
	if x.HiddenUsers > 0 {
		x.omit(fmt.Sprintf("Services that use a value, and that you cannot read: at least %d.", x.HiddenUsers))
	}
	certain, statuses := map[string]bool{}, map[string]string{"read": "stopped", "wrote": "writer"}
	nameOf := func(r *conclavev1.VariableReader) string { return cmp.Or(r.GetPerson(), r.Name) }
	for _, r := range x.Readers {
		r.Host, r.State, certain[nameOf(r)] = "", cmp.Or(statuses[r.State], r.State), certain[nameOf(r)] || !r.Uncertain
	}
	var uncertain []string
	for _, r := range merged(x.Readers) {
		l.out.Readers = append(l.out.Readers, &conclavev1.LeakReport_Reader{Name: r.Name, Person: r.Person, Status: r.State, Last: r.Last})
		if !certain[nameOf(r)] {
			uncertain = append(uncertain, "It is uncertain whether "+nameOf(r)+" has read this value or another version.")
		}
	}
	x.omit(uncertain...)
	l.out.UsedBy, l.out.Notes = access.Sorted(l.out.UsedBy), access.Sorted(append(l.out.Notes, x.Omitted...))
}

// replacement returns the command that gives a place a new value. It prompts for the value.
func replacement(shown *conclavev1.LeakReport_Place, p resolver.Copy, isReference bool) string {
	switch {
	case shown.App != "" && isReference:
		return advice.ForApp(shown.App).Command("env set %s --ref", p.Field)
	case shown.App != "":
		return advice.ForApp(shown.App).Command("env set %s", p.Field)
	case shown.Rotatable:
		return advice.Command("rotation now %s --compromised", shown.Path)
	case p.Field == "":
		return advice.Command("kv put %s --bytes FILE", shown.Path)
	}
	return advice.Command("kv patch %s %s", shown.Path, p.Field)
}
