package pki

import "github.com/conclave-secrets/conclave/engine"

// stateUnknown is shown in place of StateValid while revocations may be lost. Issuing continues.
const stateUnknown = "unknown"

// mayLackRevocations reports whether a mount that can revoke the certificates of a CA, or a CA
// above them, withholds its CRLs.
func mayLackRevocations(call *engine.Call, caID string) (bool, error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return false, err
	}
	for _, n := range ancestry(h.self.visible(h.history[h.self.identities[caID]])) {
		if n.in != h.self && h.callTo(n.in).RevocationHold() != nil {
			return true, nil
		}
	}
	return call.RevocationHold() != nil, nil
}
