package ldap

import (
	"context"
	"errors"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const keepRotated = "omit bindpass to keep the rotated password, or set a new password in the directory first and write that"

// checkReplacement lets only a working password replace one that Conclave has generated, because
// nobody else has that. C is the new configuration with its password.
func checkReplacement(ctx context.Context, call *engine.Call, c *conclavev1.LDAPConfig) error {
	before, err := lastTarget(call)
	switch {
	case err == errNoConfig:
		return nil
	case err != nil:
		return err
	}
	sameName := directory.BindName(before.Config) == directory.BindName(c)
	sameAccount := sameName && before.Destination == directory.Destination(c)
	losesCurrent, losesPending := before.Rotated != 0 && c.Bindpass != before.Password, len(before.Pending) > 0 && !sameAccount
	if c.Bindpass == "" || !losesCurrent && !losesPending {
		return nil
	}
	if sameName && c.Bindpass == before.Previous { // Active Directory accepts it for another hour
		return fault.New(fault.Invalid, "bindpass is the password that rotate-root has retired; %s", keepRotated)
	}
	after := &target{&peerv1.LDAPAccountRecord{Config: c, Password: c.Bindpass}, before.loopback}
	_, err = engine.Ask(ctx, call, "bindpass", func(ctx context.Context) (struct{}, error) {
		failure := after.client().Use(ctx, func(*directory.Conn) error { return nil })
		if errors.Is(failure, directory.ErrBindRejected) {
			_ = before.tryBind(ctx) // resets the count of failed binds, which would lock the account
			return struct{}{}, fault.New(fault.Invalid, "the directory rejects bindpass, which would replace the password of rotate-root; %s", keepRotated)
		}
		if failure != nil {
			return struct{}{}, fault.Wrap(failure, fault.Precondition, "bindpass would replace the password of rotate-root, and cannot be tested: %s; %s",
				fault.From(failure).Msg, keepRotated)
		}
		return struct{}{}, nil
	})
	return err
}
