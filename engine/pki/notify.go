package pki

import (
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// maxNotified keeps a transaction small. Other mounts notice a change at their daily maintenance.
const maxNotified = 1000

// planNotice leaves notifyRelated to the leader's job, because a request writes only to its mount.
func planNotice(call *engine.Call) { engine.Plan(call.Tx, call.Now, dueNotify) }

// announceRevocation plans a notice if a revoked certificate may be an issuer in any mount.
func announceRevocation(call *engine.Call, serial string) error {
	h, err := loadHierarchy(call)
	if h.graph == nil { // a damaged issuer must not prevent a revocation
		return err
	}
	if len(h.bySerial[serial]) > 0 {
		planMaintenance(call)
		planNotice(call)
	}
	return nil
}

// notifyRelated plans the maintenance of the mounts above and below this one, whose alarms and
// copies of issuers can depend on a change here.
func notifyRelated(call *engine.Call) error {
	h, err := loadHierarchy(call)
	if err != nil {
		return err
	}
	related := h.below(func(n *node) bool { return h.self.caIDs[n.identity] != nil })
	for _, n := range lineage(h.self.signers(), anyNode) {
		related = append(related, n.in)
	}
	for _, m := range related[:min(len(related), maxNotified)] {
		if m != h.self {
			m.Plan(call, dueMaintain)
		}
	}
	return nil
}

func adopt(call *engine.Call) error {
	h, err := loadHierarchy(call)
	if err == nil {
		_, err = (&maintenance{call: call}).adoptChanges(h)
	}
	return err
}

// adoptChanges stores in the mount's issuers that another mount has revoked or retired them. The
// change then reaches ca_chain and older nodes, and outlasts the other mount.
func (m *maintenance) adoptChanges(h hierarchy) (changed bool, err error) {
	for _, n := range h.self.nodes {
		at, err := h.revokedAt(n)
		if err != nil {
			return false, err
		}
		if retired := h.isRetired(n); retired != n.Retired || at != 0 && n.RevokedAt == 0 {
			changed = true
			if err := changeIssuer(m.call, n.Id, func(r *conclavev1.PKIIssuerRecord) { r.RevokedAt, r.Retired = at, retired }); err != nil {
				return false, err
			}
		}
	}
	ended, err := h.endedAncestors()
	own := slices.DeleteFunc(slices.Concat(h.self.nodes, h.self.tombstones), func(n *node) bool { return !h.hasEnded(n) })
	if err != nil || !changed && len(ended)+len(own) == 0 {
		return false, err
	}
	c, err := editCatalog(m.call)
	if err != nil {
		return false, err
	}
	for _, n := range own {
		added, err := c.addEnd(n.identity, h.endOf(n.identity))
		if changed = changed || added; err != nil {
			return false, err
		}
	}
	for _, n := range ended {
		added, err := c.addTombstone(h, n)
		if changed = changed || added; err != nil {
			return false, err
		}
	}
	if !changed {
		return false, nil
	}
	return true, c.save(m.call)
}

// endedAncestors returns the issuers of other mounts through which a revocation or a retirement
// stops a signer of this one, even a deleted one.
func (h hierarchy) endedAncestors() ([]*node, error) {
	var stopped []*node
	for _, n := range slices.Concat(h.self.nodes, h.self.tombstones) {
		if n.KeyId == "" {
			continue
		}
		s, err := h.caStatus(n, h.isRetired)
		if err != nil {
			return nil, err
		}
		if s.State == StateRevoked && !n.ofCA(s.cause) {
			stopped = append(stopped, n)
		}
	}
	return slices.DeleteFunc(ancestry(stopped), func(n *node) bool { return n.in == h.self || !n.Cert.NotAfter.After(h.call.Now) && !h.hasEnded(n) }), nil
}
