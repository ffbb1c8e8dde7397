package core

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
)

// EndAuthorityIfDue does once what the leader does every two seconds.
func (c *Core) EndAuthorityIfDue(ctx context.Context) error { return c.authority.EndIfDue(ctx) }

// Certify stores the records of n clients' certificates, as if the authority had issued them.
func (c *Core) Certify(ctx context.Context, n int) error {
	for n > 0 {
		v, err := state.Unsealed(c.cfg.FSM.State())
		if err != nil {
			return err
		}
		tx, expires := v.Begin(true), c.node.Now().Add(24*time.Hour)
		current, _ := tx.Open(state.OpenCA)
		serial, err := authority.SerialOf(current)
		if err != nil {
			return err
		}
		for range min(n, state.Piece) {
			n--
			fingerprint := sha256.Sum256([]byte(state.NewID()))
			record := &conclavev1.Certificate{
				Serial: fmt.Sprintf("%024x", n), Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, Fingerprint: fingerprint[:],
				Authority: serial, Expires: timestamppb.New(expires),
			}
			if err := state.Write(tx, authority.CertificatePath(record.Serial, record.Fingerprint), record, expires.Unix()); err != nil {
				return err
			}
		}
		if verdict, err := c.node.Propose(ctx, tx.Txn()); err != nil || !verdict.Committed() {
			return fmt.Errorf("certificates are not stored: %w", err)
		}
	}
	return nil
}
