package database

import (
	"context"
	"slices"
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
	others, err := d.siblings(call.Tx, t)
	if err != nil {
		return nil, err
	}
	managed := map[string]bool{c.id: true}
	for _, other := range others {
		managed[other.id] = t.succeeds(other)
	}
	known, own := map[string]bool{}, uint64(0)
	for path := range call.Tx.Scan(accountPath, "") { // several connections can lead to one server
		id, account, _ := strings.Cut(strings.TrimPrefix(path, accountPath), "/")
		if known[account] = true; managed[id] {
			own++
		}
	}
	rejected, err := overdueOf(call.Tx, c.id)
	if err != nil {
		return nil, err
	}
	found, err := engine.Ask(ctx, call, "health", func(ctx context.Context) (*findings, error) {
		found := t.examine(ctx)
		d.pools.note(t.id, len(found.problems) == 0)
		return found, nil
	})
	if err != nil {
		return nil, err
	}
	if found.warning != "" {
		call.Warn("%s", found.warning)
	}
	problems := slices.Concat(found.problems, rejected)
	return &conclavev1.DatabaseHealth{
		Healthy: len(problems) == 0, Error: strings.Join(problems, ". Also, "),
		LatencyMs: float64(found.latency.Microseconds()) / 1000, Accounts: own, UnknownAccounts: t.unknown(found.accounts, known),
	}, nil
}

// findings are what a health check learns from the server.
type findings struct {
	problems, accounts []string
	warning            string
	latency            time.Duration
}

func (t *target) examine(ctx context.Context) *findings {
	found := new(findings)
	err := t.look(ctx, func(ctx context.Context, server driver.Server) (err error) {
		if found.problems, err = server.Check(ctx); err != nil {
			return err
		}
		began := time.Now()
		err = server.Ping(ctx)
		if found.latency = time.Since(began); err != nil {
			return err
		}
		if found.accounts, err = server.Accounts(ctx); err != nil {
			return err
		}
		found.warning, err = replicaWarning(ctx, server)
		return err
	})
	if err != nil && len(found.problems) == 0 { // otherwise a problem is its cause
		found.problems = []string{fault.From(err).Msg}
	}
	return found
}
