package rotation

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// sparesDeterministic decides whether a policy that is being written skips HMAC and convergent
// keys, and warns either way. One that already rotates them continues to, because tools save
// policies again without anybody reading the response.
func sparesDeterministic(call *engine.Call, p *conclavev1.RotationPolicy) (bool, error) {
	if p.Rotator != byTransit || !newRule(p).below {
		return false, nil
	}
	tx := state.Whole(call.Tx)
	stored, err := state.Read(tx, policiesPrefix+p.Name, new(conclavev1.RotationPolicy))
	if err != nil {
		return false, err
	}
	before := newRule(stored)
	if err := before.loadTerms(tx); err != nil {
		return false, err
	}
	if before.Rotator == byTransit && before.below && !before.sparesDeterministic {
		call.Warn("The policy also rotates HMAC and convergent keys, which changes their results; to skip them, delete it and write it again")
		return false, nil
	}
	call.Warn("The policy skips HMAC and convergent keys, because a rotation changes their results; to rotate such a key, write a policy for its exact path")
	return true, nil
}
