package database

import (
	"context"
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
		return notCovered, err
	}, nil
}

func (c *connection) lacksPassword() bool {
	return c.Config.Username != "" && c.Current.GetPassword()+c.Config.PrivateKey+c.Config.TlsCertificateKey == ""
}
