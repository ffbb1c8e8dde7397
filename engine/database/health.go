package database

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/advice"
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
	logins, err := staticLogins(call.Tx)
	if err != nil {
		return nil, err
	}
	found, err := engine.Ask(ctx, call, "health", func(ctx context.Context) (*findings, error) {
		found := d.examine(ctx, t, logins[c.id])
		d.pools.note(t.id, len(found.problems) == 0)
		return found, nil
	})
	if err != nil {
		return nil, err
	}
	if found.warning != "" {
		call.Warn("%s", found.warning)
	}
	out := &conclavev1.DatabaseHealth{LatencyMs: float64(found.latency.Microseconds()) / 1000, Accounts: own, UnknownAccounts: t.unknown(found.accounts, known)}
	problems := slices.Concat(found.problems, rejected, addLoginResults(call, out, found.logins, logins[c.id]))
	out.Healthy, out.Error = len(problems) == 0, strings.Join(problems, ". Also, ")
	if found.loginRejected || len(out.RejectedRoles) > 0 {
		call.Warn("Checks do not send a rejected password again, because that can lock the account. "+
			"If you fix the account in the database, run 'conclave write MOUNT/reset/%s'", advice.Quote(call.Path))
	}
	return out, nil
}

// addLoginResults adds the failed tests to the response, and returns the problems. It skips the
// roles that were rotated or deleted during the check.
func addLoginResults(call *engine.Call, out *conclavev1.DatabaseHealth, tested, current []*staticLogin) (problems []string) {
	for _, l := range tested {
		unchanged := func(now *staticLogin) bool { return now.role == l.role && now.record.Generation == l.record.Generation }
		switch text, rejected := l.result(); {
		case text == "" || !slices.ContainsFunc(current, unchanged):
		case rejected:
			problems, out.RejectedRoles = append(problems, text), append(out.RejectedRoles, l.role)
		default:
			out.UntestedRoles = append(out.UntestedRoles, l.role)
			call.Warn("The check is incomplete, because %s", text)
		}
	}
	return problems
}

// findings are what a health check learns from the server.
type findings struct {
	problems, accounts []string
	warning            string
	latency            time.Duration
	logins             []*staticLogin
	// loginRejected is about the account of the connection.
	loginRejected bool
}

func (d *databases) examine(ctx context.Context, t *target, logins []*staticLogin) *findings {
	found := &findings{logins: logins}
	err := d.probe(ctx, t, logins, func(ctx context.Context, server driver.Server) (err error) {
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
	found.loginRejected = fault.Is(errors.Unwrap(err), fault.Unauthenticated)
	return found
}
