package readers

import (
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// A token without an entity is its own identity. A running program that gets another such token
// therefore starts a second record with the same instance ID, and cannot sign off from the first.

type process struct {
	program
	instance string
}

// successors has the time at which each process first read a secret with its newest token.
type successors map[process]int64

func belongsToToken(x *peerv1.Reader) bool {
	return x.Instance != "" && x.Kind == Token && x.Who != nil && x.Who.EntityId == ""
}

func successorsAmong(all []*peerv1.Reader) successors {
	s := successors{}
	for _, x := range all {
		if belongsToToken(x) {
			p := process{programOf(x), x.Instance}
			s[p] = max(s[p], x.First)
		}
	}
	return s
}

// replace reports whether an instance continues with another token. Its own must be invalid, or one
// caller could hide the instance of another.
func (s successors) replace(v *state.View, x *peerv1.Reader, now time.Time) bool {
	return belongsToToken(x) && s[process{programOf(x), x.Instance}] > x.First && hasEnded(v, x, now)
}

// wasReplaced is successors.replace for a single instance of the secret with the record r.
func wasReplaced(v *state.View, secret string, r *peerv1.ReadersRecord, x *peerv1.Reader, now time.Time) (bool, error) {
	if x.SignedOff != 0 || !belongsToToken(x) {
		return false, nil
	}
	others, err := instancesOf(v, secret, "/"+x.Instance)
	return successorsAmong(slices.Concat(r.Readers, others)).replace(v, x, now), err
}
