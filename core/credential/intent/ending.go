package intent

import (
	"iter"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// write buffers an intent with its index.
func write(tx *state.Tx, path string, r *peerv1.IntentRecord) error {
	return state.WriteIndexed(tx, path, r, *indexOf(r))
}

func indexOf(r *peerv1.IntentRecord) *engine.Index {
	return &engine.Index{Description: r.Ended, Owner: r.Holder, Environment: r.Origin, Gone: r.Until == 0}
}

// Ending is a lease that has expired or was revoked, and whose credentials may still work.
type Ending struct {
	// Intent is the path of the record that revokes the credentials.
	Intent string
	// Lease is the ID of the lease without the path of its mount.
	Lease string
	// Holder and Origin are as in token.Holder. They are empty if release 0.2.0 ended the lease.
	Holder, Origin string
}

// Endings yields the ending leases of a mount, or of all mounts if the prefix is empty.
func Endings(v *state.View, mountPrefix string) iter.Seq2[Ending, error] {
	return func(yield func(Ending, error) bool) {
		for path, x := range v.Scan(mount.Intents+mountPrefix, "") {
			if x.Description == "" { // release 0.2.0 writes no index
				r, err := state.Read(v.Begin(false), path, new(peerv1.IntentRecord))
				if err != nil {
					yield(Ending{}, err)
					return
				}
				x = indexOf(r)
			}
			if x.Description != "" && !x.Gone && !yield(Ending{path, x.Description, x.Owner, x.Environment}, nil) {
				return
			}
		}
	}
}
