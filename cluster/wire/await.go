package wire

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/sleep"
)

// The least time between two attempts. A closed port is cheap to try again. Other failures may have
// cost a TLS handshake.
const (
	redialClosed = 100 * time.Millisecond
	redialOther  = 400 * time.Millisecond
)

// AwaitMember returns when a member accepts a stream, or when this node no longer replicates to it
// in the term. A caller that waits here before it reports a failed request keeps Raft's backoff
// short: Raft counts one failure however long the member is away.
func (t *Transport) AwaitMember(term uint64, member raft.ServerID) {
	for {
		if _, ok := t.options.Log.Replicates(term, member); !ok {
			return
		}
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.ctx, t.options.Timeout)
		c, err := t.dial(ctx, string(member), Messages, false)
		cancel()
		if err == nil {
			_ = c.Close()
			return
		}
		pause := redialOther
		if errors.Is(err, syscall.ECONNREFUSED) {
			pause = redialClosed
		}
		if !sleep.For(t.ctx, max(0, pause-time.Since(began))) {
			return
		}
	}
}
