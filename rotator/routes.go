package rotator

import (
	"context"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/rotator/account"
)

// InPlace returns a Rotator for one step of Perform, which changes the only password of an account
// at one or more addresses. It also changes each account of account.Routes. The caller decides
// whether an account with Facts.OnlyFrom may change.
func InPlace(step string, logins ...*account.Account) Rotator {
	return inPlace{&addresses{all: slices.Clone(logins), step: step, deadline: time.Now().Add(patienceFor(step, false)), allowsOnlyHost: true}}
}

// addRoutes adds the local routes that accept one of the step's passwords.
func (d inPlace) addRoutes(ctx context.Context, r Request) error {
	if d.all[0].Kind != "mysql" || d.all[0].Machine == "" {
		return nil
	}
	l, err := d.awaitWritable(ctx, r.Current, r.Proposed)
	if err != nil {
		return nil // the step fails with the right cause
	}
	var others []string
	for _, c := range d.known(r, r.Current) {
		if c.Value != l.password {
			others = append(others, c.Value)
		}
	}
	routes, err := l.Routes(ctx, l.password, others...)
	if err != nil && r.Compromised { // a leak does not wait
		d.notCovered = append(d.notCovered, oneLine("Other local accounts are not verified: "+err.Error())+".")
		return nil
	} else if err != nil {
		return err
	}
	for _, route := range routes[1:] {
		if !slices.ContainsFunc(d.all, func(a *account.Account) bool { return where(a) == where(route.Account) }) {
			d.all = append(d.all, route.Account)
		}
	}
	return nil
}

// accountsBeside returns a login, and one for each other account of its server that changes too.
func (d inPlace) accountsBeside(ctx context.Context, first login, candidates ...Credential) []login {
	all := []login{first}
	if first.Kind != "mysql" {
		return all
	}
	for i := range d.all {
		l, err := d.firstLogin(ctx, i, candidates) // the next check reports a failure
		isKnown := slices.ContainsFunc(all, func(other login) bool { return other.facts.Identity == l.facts.Identity })
		if err == nil && l.facts.Server == first.facts.Server && !isKnown {
			all = append(all, l)
		}
	}
	return all
}
