package vaulthttp

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/stale"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The pauses between attempts grow.
const firstPause, longestPause = 50 * time.Millisecond, time.Second

// unsettled has a status that clients of Vault do not repeat.
func unsettled(last error) error {
	if fault.Is(last, fault.Unknown) { // says itself what is unknown
		return last
	}
	return fault.Wrap(last, fault.Unknown, "the write may or may not have taken effect: check before you retry it (%s)", fault.From(last).Msg)
}

// do has core answer a request. When the leader is lost meanwhile, nobody knows whether a change
// has taken effect, which a read may have asked for as well. Clients of Vault would repeat it, and
// change twice; so it is asked for again here, under the same idempotency key, until that is known.
func (x *exchange) do(ctx context.Context, r *core.Request) ([]core.Result, error) {
	r.IdempotencyKey, r.LocalKey = rand.Text(), true
	asked := r.Ops[0].Path
	results, _, err := x.Core.Do(ctx, r)
	if fault.Is(err, fault.Unknown) && r.Repeatable() {
		results, err = x.settle(ctx, r, err)
	}
	if fault.Is(err, fault.Unknown) && r.WrapTTL == 0 && !r.Ops[0].Verb.Changes() {
		err = fault.Wrap(err, fault.Unavailable, "the read did not finish; try again (%s)", fault.From(err).Msg)
	}
	if r.Age > 0 {
		x.w.Header().Set("X-Conclave-Stale-Age", stale.Seconds(r.Age))
	}
	if err == nil && r.Age > 0 { // Vault's clients show no headers
		results[0].Warnings = append(results[0].Warnings, "stale read: the response is up to "+r.Age.String()+" old")
	}
	if err == nil {
		lease.Name(results[0].Output, asked, r.Ops[0].Path)
	}
	return results, err
}

func (x *exchange) settle(ctx context.Context, r *core.Request, last error) ([]core.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, core.SettleWithin)
	defer cancel()
	r.Overtakes = true
	pauses := backoff.Pauses{First: firstPause, Max: longestPause}
	for failures, wait := 2, firstPause; ; failures++ { // the first attempt has failed already
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, unsettled(last)
		}
		results, _, err := x.Core.Do(ctx, r)
		if err == nil {
			return results, nil
		}
		switch kind := fault.KindOf(err); {
		case kind.Final():
			return nil, err
		case kind == fault.Unauthenticated, kind == fault.Denied, kind == fault.Internal: // waiting does not help
			return nil, unsettled(err)
		case ctx.Err() != nil: // the interrupted attempt does not explain the delay
			return nil, unsettled(last)
		}
		last, wait = err, max(pauses.After(failures), fault.From(err).After)
	}
}
