package revocation

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxLines = 1000
	// maxTouched leaves room in a transaction for one more revocation and the release.
	maxTouched = 2000
)

func (s *Store) replay(_ context.Context, call *engine.Call, in *conclavev1.ReplayRevocationsRequest) (*conclavev1.ReplayRevocationsResponse, error) {
	m, inside, err := s.mountOf(call)
	if err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	published, err := parse(m, inside, in)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.ReplayRevocationsResponse{Uncovered: published.Uncovered, Generated: inventory.Stamp(published.Generated)}
	// Most entries of a list are present. A trial keeps the commit from depending on each of them.
	trial := m.Call(tx.View.Begin(false), call.Now)
	trial.Cache = call.Cache
	for _, r := range published.Revocations {
		lost := r.Expires.IsZero() || r.Expires.After(call.Now)
		if err = nil; lost {
			lost, err = m.Authority().Replay(trial, r)
			trial.Facts = nil
		}
		switch {
		case fault.Is(err, fault.NotFound):
			out.Unknown++
		case err != nil:
			return nil, err
		case !lost:
			out.Present++
		case tx.Touched() > maxTouched:
			out.Remaining++
		default:
			out.Added++
			if _, err := m.Authority().Replay(inside, r); err != nil {
				return nil, err
			}
		}
	}
	call.Facts = append(call.Facts, inside.Facts...)
	if out.Held = m.Held(tx); out.Held && in.Complete && out.Remaining == 0 && len(out.Uncovered) == 0 {
		out.Held = false
		return out, release(m, inside)
	}
	return out, nil
}

func parse(m *mount.Mount, inside *engine.Call, in *conclavev1.ReplayRevocationsRequest) (all *engine.PublishedLists, err error) {
	if len(in.Revocations) > maxLines {
		return nil, fault.New(fault.Invalid, "a request can have at most %d revocations; send the rest in further requests", maxLines)
	}
	if all = new(engine.PublishedLists); len(in.Lists) > 0 {
		if all, err = m.Authority().ParseLists(inside, in.Lists); err != nil {
			return nil, err
		}
	}
	for i, line := range in.Revocations {
		r, ok := engine.ParseRevocation(line)
		if !ok {
			return nil, fault.New(fault.Invalid, "revocation %d must have the form ISSUER SERIAL EXPIRES REASON, as in the audit log", i+1)
		}
		all.Revocations = append(all.Revocations, r)
	}
	return all, nil
}
