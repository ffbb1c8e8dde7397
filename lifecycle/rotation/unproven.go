package rotation

import (
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// expectsProof reports whether a worker rotates the secret.
func (x *secret) expectsProof() bool {
	return x.rule != nil && x.rule.team != nil && x.rule.Rotator == byWorker
}

// previousMayWork reports whether the value before the present one lacks a worker's proof.
func (x *secret) previousMayWork() bool {
	if !x.expectsProof() || x.Generation <= 1 {
		return false
	}
	status, err := inventory.StatusOf(x.tx, x.now, x.Item, uint32(x.Generation-1), "")
	return err != nil || status.Validity != inventory.ProvenRevoked
}

// leakAwaitsProof reports whether a leaked value is replaced, but may still work at its issuer.
func (x *secret) leakAwaitsProof() bool {
	if !x.expectsProof() || x.schedule.Retired+1 >= x.Version {
		return false
	}
	if x.r.Id != "" && x.r.Compromised {
		return true
	}
	values, err := inventory.ValuesOf(x.tx, x.now, x.Item)
	if err != nil || values.Mark() == nil {
		return err != nil
	}
	tested := x.schedule.Retired
	if x.r.Failure == "" { // the last rotation has found no earlier value that works
		tested = max(tested, x.schedule.Proof.GetVersion())
	}
	for version := tested + 1; version < x.Version; version++ {
		status, err := values.Status(version, "")
		mayBeExposed := status.Leak != inventory.NotLeaked && status.Validity != inventory.ProvenRevoked
		if err != nil || mayBeExposed {
			return true
		}
	}
	return false
}

// LeakAwaitsProof reports whether a leaked value of a secret may still work at its issuer.
func (a *Ages) LeakAwaitsProof(p reference.Place) (bool, error) {
	s, err := a.Query.Open(p, 0)
	if err != nil {
		return false, err
	}
	x, err := a.load(s.Record)
	return err == nil && x != nil && x.leakAwaitsProof(), err
}
