package database

import (
	"context"
	"errors"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// probeImported leaves out the static roles: Vault may have rotated them since the snapshot, and a
// rejected password could lock an application's account.
func (d *databases) probeImported(call *engine.Call) (engine.Probe, error) {
	c, err := connectionNamed(call.Tx, strings.TrimPrefix(call.Path, configPath))
	if err != nil {
		return nil, err
	}
	t, err := d.target(c, call.Options)
	if err != nil {
		return nil, err
	}
	if c.lacksPassword() {
		return nil, fault.New(fault.Precondition, "the connection has no password; write it, or import with --snapshot")
	}
	return func(ctx context.Context) (notCovered string, err error) {
		err = t.look(ctx, func(ctx context.Context, server driver.Server) (err error) {
			var problems []string
			if p, ok := server.(driver.Previewer); ok {
				problems, notCovered, err = p.Preview(ctx)
			} else {
				problems, err = server.Check(ctx)
			}
			if len(problems) > 0 {
				return fault.New(fault.Precondition, "the login works, but %s", strings.Join(problems, ". Also, "))
			}
			return err
		})
		if errors.Is(err, context.DeadlineExceeded) {
			err = fault.Wrap(err, fault.Unavailable, "%s does not respond; check that the firewall admits the cluster's nodes", strings.Join(t.addresses(), ", "))
		}
		return notCovered, err
	}, nil
}

func (c *connection) lacksPassword() bool {
	return c.Config.Username != "" && c.Current.GetPassword()+c.Config.PrivateKey+c.Config.TlsCertificateKey == ""
}
