package intent

import (
	"fmt"
	"strconv"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// waits reports whether the error of an attempt only says that a revocation waits for its target.
func waits(r *peerv1.IntentRecord, err error) bool { return r.Ended != "" && engine.IsUnconfirmed(err) }

// ErrWaiting is the error of a request whose remaining revocations all wait for their targets. A
// success would tell the caller that the credentials no longer work.
func ErrWaiting(leases int, cause string) error {
	subject := "the lease is ending, and its"
	if leases > 1 {
		subject = fmt.Sprintf("%d leases are ending, and their", leases)
	}
	return fault.New(fault.Precondition, "%s credentials may still work; the revocation continues automatically, and is %s", subject, cause).
		WithCode(fault.LeasesEnding, "remaining", strconv.Itoa(leases), "waiting", cause)
}

// waitingFor returns the cause of an error from ErrWaiting, and otherwise "".
func waitingFor(err error) string { return fault.From(err).Details["waiting"] }
