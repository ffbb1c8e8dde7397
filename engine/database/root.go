package database

import (
	"context"
	"errors"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// rotateRoot changes the password that a connection logs in with. Nobody is told the new one. It is
// in the state, and in an archive, before the database gets it.
func (d *databases) rotateRoot(ctx context.Context, call *engine.Call, in *conclavev1.DatabaseRotateRootRequest) (*conclavev1.DatabaseEmpty, error) {
	c, err := connectionNamed(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	if c.Current.Username == "" {
		return nil, fault.New(fault.Precondition, "the connection logs in without a username; write one with 'conclave database config %s username=... password'", advice.Quote(call.Path))
	}
	t, err := d.target(c, call.Options)
	if err != nil {
		return nil, err
	}
	if err := d.checkNoOtherLogin(call.Tx, t, c.Current.Username); err != nil {
		return nil, err
	}
	password, err := t.newPassword(ctx, call, c.Config.PasswordPolicy, c.Config.RootRotationStatements)
	if err != nil {
		return nil, err
	}
	if c.Pending.GetUsername() == c.Current.Username {
		if err := d.settleRoot(ctx, call, c); err != nil {
			return nil, err
		}
	}
	c.Pending = &peerv1.DatabaseLogin{Username: c.Current.Username, Password: password}
	c.save(call.Tx)
	keepAccount(call.Tx, c.id, c.Pending.Username)
	call.Intent = intentOf(setRoot, &peerv1.DatabaseChange{
		Connection: c.id, Username: c.Pending.Username, Password: password,
	})
	call.Intent.Backup = !in.WithoutBackup
	return empty(), nil
}

// checkReplacement lets only a working login replace a password of rotateRoot, whatever
// verify_connection says.
func (t *target) checkReplacement(ctx context.Context, call *engine.Call, before *peerv1.DatabaseConnectionRecord) error {
	losesCurrent := before.Rotated != 0 && t.Current.Password != before.Current.Password
	losesPending := before.Pending != nil && t.Pending == nil
	if !losesCurrent && !losesPending {
		return nil
	}
	_, err := engine.Ask(ctx, call, "replacement", func(ctx context.Context) (struct{}, error) {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		server, err := t.dialAs(ctx, t.Current, 0)
		if err != nil {
			return struct{}{}, fault.Wrap(err, fault.Invalid, "this login would replace the password of rotate-root, and does not work: %s; "+
				"omit password to keep the rotated one, or set a new password in the database first and write that", fault.From(err).Msg)
		}
		server.Close()
		return struct{}{}, nil
	})
	return err
}

// settleRoot asks the database which password it has. An archive that was saved during a rotation
// knows both, and after its restore nobody else finishes that.
func (d *databases) settleRoot(ctx context.Context, call *engine.Call, c *connection) error {
	t, err := d.target(c, call.Options)
	if err != nil {
		return err
	}
	changed, err := engine.Ask(ctx, call, "login", func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		server, err := t.dialAs(ctx, t.Pending, 0)
		if err == nil {
			server.Close()
		}
		if fault.Is(err, fault.Unauthenticated) {
			return false, nil
		}
		return err == nil, err
	})
	if changed {
		c.Current = c.Pending
	}
	return err
}

// setRoot changes the password, and tries it before the former one is forgotten.
func (d *databases) setRoot(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	return d.effect(call, data, func(ctx context.Context, server driver.Server, t *target, c *peerv1.DatabaseChange, _ time.Time) error {
		if t.Current.Password != c.Password && t.Pending.GetPassword() != c.Password {
			return nil // the connection has been led to another server, which must not get this password
		}
		a := &driver.Account{Name: c.Username, Password: c.Password}
		if err := warn(call, server.SetPassword(ctx, a, &driver.Statements{Rotation: t.Config.RootRotationStatements})); err != nil {
			return err
		}
		inject.Point("set", setRoot)
		fresh, err := t.dialAs(ctx, &peerv1.DatabaseLogin{Username: c.Username, Password: c.Password}, 0)
		if err != nil { // never a rejection, because the database has the new password
			return fault.Wrap(errors.New(fault.Detail(err)), fault.Precondition, "the database accepted the password change, but a login with the new password fails, so Conclave keeps both passwords; "+
				"a pooler such as PgBouncer must look the account up with auth_query instead of auth_file, and root_rotation_statements must change the account of the connection")
		}
		fresh.Close()
		return nil
	})
}

// settledRoot makes the new password that of the connection, unless somebody has written another
// account there meanwhile.
func settledRoot(call *engine.Call, change *peerv1.DatabaseChange) error {
	c, err := connectionAt(call.Tx, change.Connection)
	if fault.Is(err, fault.NotFound) {
		return nil
	}
	if err != nil || c.Pending.GetPassword() != change.Password {
		return err
	}
	if c.Current.Username == c.Pending.Username {
		c.Current, c.Rotated, c.Generation = c.Pending, call.Now.Unix(), c.Generation+1
	}
	c.Pending = nil
	c.save(call.Tx)
	return nil
}
