package database

import (
	"context"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (d *databases) health(ctx context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseHealth, error) {
	c, err := connectionNamed(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	t, err := d.target(c, call.Options)
	if err != nil {
		return nil, err
	}
	known, own := map[string]bool{}, uint64(0)
	for path := range call.Tx.Scan(accountPath, "") { // several connections can lead to one server
		id, account, _ := strings.Cut(strings.TrimPrefix(path, accountPath), "/")
		if known[account] = true; id == c.id {
			own++
		}
	}
	return engine.Ask(ctx, call, "health", func(ctx context.Context) (*conclavev1.DatabaseHealth, error) {
		out := &conclavev1.DatabaseHealth{Accounts: own}
		var problems []string
		err := t.look(ctx, func(ctx context.Context, server driver.Server) (err error) {
			if problems, err = server.Check(ctx); err != nil {
				return err
			}
			began := time.Now()
			err = server.Ping(ctx)
			out.LatencyMs = float64(time.Since(began).Microseconds()) / 1000
			if err != nil {
				return err
			}
			all, err := server.Accounts(ctx)
			out.UnknownAccounts = t.unknown(all, known)
			return err
		})
		if err != nil && len(problems) == 0 { // otherwise a problem is its cause
			problems = []string{fault.From(err).Msg}
		}
		out.Healthy, out.Error = len(problems) == 0, strings.Join(problems, ". Also, ")
		d.pools.note(t.id, out.Healthy)
		return out, nil
	})
}
