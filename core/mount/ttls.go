package mount

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// TTLs are the settings of a mount or an auth method. Vault's server-wide TTLs are stored apart
// from a mount's own, because Terraform expects to read 0 for a TTL that it did not set.
type TTLs interface {
	GetDefaultLeaseTtl() uint64
	GetMaxLeaseTtl() uint64
	GetSystemDefaultLeaseTtl() uint64
	GetSystemMaxLeaseTtl() uint64
}

// EffectiveDefault returns the default TTL in seconds, or 0 for that of the cluster.
func EffectiveDefault(c TTLs) uint64 {
	return cmp.Or(c.GetDefaultLeaseTtl(), c.GetSystemDefaultLeaseTtl())
}

// EffectiveMax returns the maximum TTL in seconds, or 0 for that of the cluster.
func EffectiveMax(c TTLs) uint64 { return cmp.Or(c.GetMaxLeaseTtl(), c.GetSystemMaxLeaseTtl()) }

func checkSystemTTLs(c TTLs) error {
	longest := max(c.GetSystemDefaultLeaseTtl(), c.GetSystemMaxLeaseTtl())
	if longest > engine.Century {
		return fault.New(fault.Invalid, "a duration must be at most 100 years")
	}
	return nil
}

const tokenMethod = "token"

// tunableAt is methodAt, with an entry for auth/token whose Config belongs to the table.
func (s *Router) tunableAt(tx *state.Tx, path string) (*peerv1.MountTable, *peerv1.MountTable_Entry, error) {
	if path != tokenMethod {
		return methodAt(tx, path)
	}
	table, err := state.Read(tx, TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, nil, err
	}
	table.Tokens = cmp.Or(table.Tokens, new(conclavev1.AuthMethodConfig))
	return table, &peerv1.MountTable_Entry{Mount: DescribeBuiltIn(Auth+path, s.BuiltIn[Auth+path]), Config: table.Tokens}, nil
}

// checkTokenSettings rejects restrictions that auth/token would not enforce.
func checkTokenSettings(c *conclavev1.AuthMethodConfig) error {
	if cmp.Or(c.GetTokenType(), "default-service") != "default-service" || proto.Size(c.GetUserLockoutConfig()) > 0 {
		return fault.New(fault.Invalid, "auth/token has no token_type or user lockout; set token_type in a token role")
	}
	return nil
}
