package ldap

import (
	"cmp"
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// importAccount stores the account of an imported token, as its login would have. The first renewal
// adds the DN.
func importAccount(_ context.Context, call *engine.Call, item *conclavev1.ImportItem) ([]string, error) {
	if item.Token == nil {
		return nil, engine.ErrNotImportable
	}
	typed := cmp.Or(item.Token.Role, item.Token.Metadata["username"])
	name := strings.ToLower(typed)
	if name == "" || len(name) > maxName || len(item.Token.Groups) > maxGroups {
		return nil, fault.New(fault.Invalid, "the token requires a username, and can have at most %d groups", maxGroups)
	}
	if _, known, err := accounts.Find(call.Tx, name); known || err != nil {
		return nil, err
	}
	return nil, accounts.Put(call.Tx, name, &conclavev1.LDAPAccount{LoginName: typed, Groups: item.Token.Groups})
}
