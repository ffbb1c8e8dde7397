package peer

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

// A member that is down is dialled now and then, not as fast as the processor can. gRPC dials again
// without any delay when its settings name a timeout for connecting and no backoff.
func TestMemberThatIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const most = 100
		var dials atomic.Int64
		tooMany := make(chan struct{})
		c := &Client{Net: raftnet.New(raftnet.Options{Logger: slog.New(slog.DiscardHandler), Addresses: func(string) []string {
			if dials.Add(1) == most {
				close(tooMany)
			}
			return nil
		}})}
		defer c.Close()
		if _, err := c.Renew(t.Context(), "n1.1", new(peerv1.RenewRequest)); !fault.Is(err, fault.Unavailable) {
			t.Errorf("a call to a member that is down: %v", err)
		}
		select {
		case <-tooMany:
			t.Errorf("dialled %d times in less than 10 s", most)
		case <-time.After(10 * time.Second):
		}
	})
}

// The goroutines of a connection stayed for each member that had ever been.
func TestRemovedMembersLeaveNoConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &Client{Net: raftnet.New(raftnet.Options{Logger: slog.New(slog.DiscardHandler), Addresses: func(string) []string { return nil }})}
		defer c.Close()
		for _, server := range []string{"n1.1", "n2.1", "n3.1"} {
			if _, err := c.Renew(t.Context(), server, new(peerv1.RenewRequest)); !fault.Is(err, fault.Unavailable) {
				t.Error(err)
			}
		}
		if len(c.connections) != 1 {
			t.Errorf("there are %d connections to members without an address", len(c.connections))
		}
	})
}
