package core

import (
	"context"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// checkProof rejects a forwarded request unless an unsealed member has sent it.
func (c *Core) checkProof(ctx context.Context, message *peerv1.ForwardRequest) error {
	trust, err := c.trustIn(message)
	if err == nil && trust == keyring.Forged { // the sender may have applied a rekey before this node
		if _, _, failed := c.node.View(ctx); failed == nil {
			trust, err = c.trustIn(message)
		}
	}
	switch {
	case err != nil || trust == keyring.Current:
		return err
	case trust == keyring.Retired: // a member catches up and sends the request again
		return fault.New(fault.Unavailable, "the node that forwarded the request has not applied the last rekey yet; try again")
	}
	return fault.New(fault.Denied, "the forwarded request has no proof that it comes from an unsealed member")
}

func (c *Core) trustIn(message *peerv1.ForwardRequest) (keyring.Trust, error) {
	k, done, err := c.use()
	if err != nil {
		return keyring.Forged, err
	}
	defer done()
	term, err := c.unsealer.ProofTerm(k)
	if err != nil {
		return keyring.Forged, err
	}
	return k.Verify(term, message.Call, message.Proof), nil
}
