package secretsync

import (
	"github.com/conclave-secrets/conclave/core/copies"
)

// awaiting is the state of a copy for which the store has opened an approval request. It is stored,
// so that the next leader does not open another one.
func (t *task) awaiting() verdict {
	change := "change"
	if t.value == nil {
		change = "deletion"
	}
	return verdict{copies.Failed, "the " + change + " awaits approval in the store; to request it again, run 'conclave sync check' with --repair"}
}

// awaitsApproval reports whether such a request exists for the current state of the secret.
func (t *task) awaitsApproval() bool {
	return t.stored.Detail == t.awaiting().detail && t.stored.Position == t.Position
}
