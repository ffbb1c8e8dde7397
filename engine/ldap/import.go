package ldap

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// takeOver stores a new static role with the password and the schedule that it has in Vault.
func (t *target) takeOver(ctx context.Context, call *engine.Call, r *peerv1.LDAPAccountRecord, in *conclavev1.LDAPStaticRole) error {
	// An outdated bindpass must not be sent once for each role.
	_, err := engine.Ask(ctx, call, "bind", func(ctx context.Context) (struct{}, error) { return struct{}{}, t.tryBind(ctx) })
	if fault.Is(err, fault.Unavailable) { // the import continues with other items
		return fault.Wrap(err, fault.Precondition, "%s", fault.From(err).Msg)
	}
	if err == nil {
		r.Dn, err = t.claim(ctx, call, r.Role)
	}
	if err != nil {
		return err
	}
	path := staticPrefix + call.Path
	if in.LastVaultRotation != "" {
		at, err := time.Parse(time.RFC3339, in.LastVaultRotation)
		if err != nil {
			return fault.New(fault.Invalid, "last_vault_rotation must be a time in RFC 3339 format")
		}
		r.Rotated = max(min(at.Unix(), call.Now.Unix()), 0)
		schedule(call.Tx, path, r, r.Rotated+int64(r.Role.RotationPeriod))
	}
	r.Password, r.Destination = in.GetPassword(), t.destination()
	return engine.Store(call.Tx, path, r)
}

func probe(call *engine.Call) (engine.Probe, error) {
	t, err := targetOf(call)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (string, error) {
		return "the write permissions of binddn are not tested", t.client().Probe(ctx, func(*directory.Conn) error { return nil })
	}, nil
}
