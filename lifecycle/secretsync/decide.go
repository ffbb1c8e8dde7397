package secretsync

import (
	"bytes"

	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

// The actions. A state of package copies is an action too, which only records that state.
const (
	create   = "create"
	update   = "update"
	takeOver = "take-over"
	erase    = "delete"
	// release leaves the copy unmanaged, and forget removes the record of a copy that is gone.
	release = "release"
	forget  = "forget"
)

// verdict is what to do about a copy.
type verdict struct{ action, detail string }

func (v verdict) changesStore() bool {
	return v.action == create || v.action == update || v.action == takeOver || v.action == erase
}

// delivered reports whether the sync has ever confirmed a value in the store.
func (t *task) delivered() bool { return len(t.Digest) > 0 }

// unchanged reports whether the last delivered value is the wanted one.
func (t *task) unchanged() bool { return t.delivered() && bytes.Equal(t.Digest, t.digest) }

// knownVersion is the version in the store whose digest the record has.
func (t *task) knownVersion() string {
	if t.delivered() {
		return t.RemoteVersion
	}
	return ""
}

// decideLocally returns nil if the store has to be read.
func (t *task) decideLocally(check bool) *verdict {
	switch settled := t.State == copies.Current || t.State == copies.Drifted || t.State == copies.Conflict; {
	case t.verdict != nil:
		return t.verdict
	case t.value == nil && !t.Exists:
		return &verdict{action: forget}
	case t.value == nil || check || t.Unsettled != 0 || !settled:
		return nil
	case t.expires != 0 && t.Position != t.stored.Position: // the date may have changed
		return nil
	case t.unchanged() || t.State != copies.Current && t.Position == t.stored.Position:
		return &verdict{t.State, t.Detail}
	}
	return nil
}

// decide compares a task with the store. Remote is nil if the name is free.
func (y Sync) decide(t *task, remote *destination.Remote) verdict {
	owned, live := remote != nil && remote.Owner == y.Owner, remote != nil && !remote.Deleted
	switch {
	case t.value == nil && !live:
		return verdict{action: forget}
	case t.value == nil && owned:
		return verdict{action: erase}
	case t.value == nil:
		return verdict{release, "it lacks the tag of the sync, so it is not deleted"}
	case remote != nil && remote.Managed != "":
		return verdict{copies.Conflict, remote.Managed}
	case !owned && t.Owner != y.Owner:
		return y.decideTakeOver(t, remote)
	case !owned && remote != nil:
		return y.decideUntagged(t, remote)
	case live && (remote.Has(*t.value) || remote.Value == nil && remote.Version == t.RemoteVersion && t.unchanged()):
		if t.expires != 0 && t.expires != remote.Expires {
			return verdict{update, "only its expiration date will change"}
		}
		return verdict{action: copies.Current}
	}
	// While a change is unsettled, a difference can be the sync's own work.
	switch drifted := t.unchanged() && t.Unsettled == 0 && !y.Repair; {
	case drifted && live:
		return verdict{copies.Drifted, "its value was changed in the store"}
	case drifted:
		return verdict{copies.Drifted, "it was deleted in the store"}
	case live:
		return verdict{action: update}
	}
	return verdict{action: create}
}

func (y Sync) decideTakeOver(t *task, remote *destination.Remote) verdict {
	switch {
	case remote == nil || remote.Deleted || remote.ID != t.RemoteId:
		return verdict{copies.Conflict, "the original is not in this store; if it was deleted, run 'conclave sync forget " + advice.Quote(t.ID) + "'"}
	case remote.Owner != "" && remote.Owner != t.Owner:
		return verdict{copies.Conflict, "another sync manages it"}
	case remote.Version != t.RemoteVersion:
		return verdict{copies.Conflict, "the original has changed since it was recorded; import it again, and repeat the take-over"}
	case !y.mayTakeOver(t.Record):
		return verdict{copies.Conflict, "no plan has shown this original; run 'conclave sync create' with --take-over"}
	case !remote.Has(*t.value):
		return verdict{takeOver, "its value will change"}
	}
	return verdict{takeOver, "its value stays the same"}
}

// decideUntagged is for a secret in the store that lacks the sync's tag. In Azure, any write
// without tags removes it.
func (y Sync) decideUntagged(t *task, remote *destination.Remote) verdict {
	switch wasOurs := t.delivered() && remote.ID == t.RemoteId; {
	case remote.Owner != "":
		return verdict{copies.Conflict, "another sync has created a secret with this name"}
	case wasOurs && y.Repair:
		return verdict{action: update}
	case wasOurs:
		return verdict{copies.Drifted, "it was changed in the store, and has lost the tag of the sync"}
	case remote.Deleted:
		return verdict{copies.Conflict, "a deleted secret that the sync did not create blocks the name"}
	}
	return verdict{copies.Conflict, "the sync did not create the secret with this name; once it is imported, use --take-over; or choose another prefix"}
}
