//go:build linux

package adopt

import (
	"cmp"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/internal/clientside/adopt/account"
	"github.com/conclave-secrets/conclave/scan/codec"
)

func accountAt(f codec.Field, machine string) *account.Account {
	a := f.Account
	if a == nil {
		return nil
	}
	return account.Account{Kind: a.Kind, Host: a.Host, Port: a.Port, Socket: a.Socket, Database: a.Database, User: a.User, TLS: a.TLS}.On(machine)
}

// fits reports whether a field can be the password of an account. A file such as .pgpass can leave
// the host and the port to the program.
func fits(f codec.Field, machine string, a *account.Account) bool {
	own := accountAt(f, machine)
	if own == nil || a == nil {
		return false
	}
	if f.Account.Host+f.Account.Socket == "" {
		own.Host, own.Machine = a.Host, a.Machine
	}
	own.Port = cmp.Or(f.Account.Port, a.Port)
	return own.Same(a)
}

// accountOf completes an account without a host, if exactly one other account with that password
// fits.
func (p *Plan) accountOf(f codec.Field) *account.Account {
	machine := p.host.name
	if f.Account == nil || f.Account.Host+f.Account.Socket != "" {
		return accountAt(f, machine)
	}
	var others []*account.Account
	for _, e := range p.catalog.entries {
		if e.account != nil && cmp.Or(e.account.Machine, machine) == machine && slices.Contains(slices.Collect(maps.Values(e.values)), f.Value) {
			others = append(others, e.account)
		}
	}
	for _, c := range p.taken() {
		for _, at := range c.places {
			if at.Value == f.Value && at.Account != nil && at.Account.Host+at.Account.Socket != "" {
				others = append(others, accountAt(at.Field, machine))
			}
		}
	}
	others = slices.DeleteFunc(others, func(a *account.Account) bool { return !fits(f, machine, a) })
	if others = slices.CompactFunc(others, (*account.Account).Same); len(others) == 1 {
		return others[0]
	}
	return accountAt(f, machine)
}
