package server

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// keepAuthorities follows the certificate authorities that the state names: whom this node trusts,
// and what it shows to prove the newest to those who know an earlier one alone.
func (n *node) keepAuthorities(ctx context.Context) error {
	for seen := uint64(0); ; {
		if err := n.followAuthorities(&seen); err != nil {
			n.logger.Error("cannot update the cluster's CAs", "reason", fault.Detail(err))
		}
		if !sleep.About(ctx, time.Second) {
			return nil
		}
	}
}

func (n *node) followAuthorities(seen *uint64) error {
	all, revision, err := authority.Of(n.state.State())
	if err != nil || revision == *seen {
		return err
	}
	// A state that was just read from the disk may be older than what this node knew when it ended.
	if n.identity.authorities().Behind(all) {
		n.tls.Trust(all.Trusted()...)
		if err := n.certify(func() error { n.identity.succeed(all); return nil }); err != nil {
			return err
		}
		select {
		case n.succeeded <- struct{}{}:
		default: // it is told already
		}
	}
	*seen = revision
	return nil
}
