package findings

import (
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
)

type account = conclavev1.FindingAccount

const maxAccounts = 16

func hasAccount(all []*account, a *account) bool {
	return slices.ContainsFunc(all, func(b *account) bool { return proto.Equal(a, b) })
}

// withAccounts never removes one, because editing a file revokes nothing. An unknown account stands
// for those beyond the limit.
func withAccounts(all, more []*account) []*account {
	for _, a := range more {
		if len(all) >= maxAccounts && !hasAccount(all, a) {
			a = &account{Host: codec.Unknown}
		}
		if !hasAccount(all, a) {
			all = append(slices.Clip(all), a)
		}
	}
	return all
}

// isWithin reports whether the author of a statement saw all accounts of a finding.
func (f *finding) isWithin(c *conclavev1.FindingClosure) bool {
	return c != nil && !slices.ContainsFunc(f.Accounts, func(a *account) bool { return !hasAccount(c.Accounts, a) })
}

// openAccounts returns the accounts at which none of the matches has replaced the value.
func (f *finding) openAccounts(known []*match) []*account {
	open := slices.Clone(f.Accounts)
	for _, m := range known {
		for _, replaced := range m.ReplacedAt {
			open = slices.DeleteFunc(open, func(a *account) bool { return !m.Live && logins.Covers(replaced, a) })
		}
	}
	return open
}

// replacedAt returns the accounts to which closesLeak applies.
func (c *change) replacedAt(item *inventory.Item, m, earlier *match) (all []*account) {
	isRetired := c.statusOf(item, m).Retired
	o, err := observe(item, callTo(c.tx.View, c.now, item))
	switch {
	case err != nil:
	case item.Kind == engine.KindStaticAccount:
		if all = earlier.GetReplacedAt(); all == nil { // the connection can be changed later
			all = o.logins
		}
		return all
	case isRetired && o.rejectedBy != "":
		if json.Unmarshal([]byte(o.rejectedBy), &all) != nil || slices.Contains(all, nil) {
			return nil
		}
		return withAccounts(nil, all)
	case !isRetired && o.versions[m.Version+1].Generated: // no server was told
		return nil
	}
	for _, h := range o.held {
		if h.Version == m.Version {
			return accountsIn(h.Data, m.Field)
		}
	}
	if earlier.GetVersion() == m.Version {
		return earlier.GetReplacedAt()
	}
	return nil
}

// accountsIn reads a field with a connection string, or the fields of the class db-credential.
func accountsIn(data []byte, field string) []*account {
	var fields map[string]any
	_ = json.Unmarshal(data, &fields)
	text := func(name string) string {
		if fields[name] == nil {
			return ""
		}
		return fmt.Sprint(fields[name])
	}
	a, password := codec.AccountIn(text(field))
	if field == "password" {
		a = codec.Account{Host: text("host"), Port: text("port"), User: text("username")}.Split()
	} else if password == "" {
		return nil
	}
	if a.Host+a.Socket == "" {
		return nil
	}
	return []*account{logins.AccountOn("", a)}
}
