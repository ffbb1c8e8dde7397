package token

import (
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// firstPath remembers which token the cluster began with.
const firstPath = "core/first-token"

// IssueFirst makes the root token of a new cluster.
func (s *Store) IssueFirst(tx *state.Tx, now time.Time) (*conclavev1.LoginResponse, error) {
	out, err := s.Issue(tx, now, &peerv1.TokenRecord{DisplayName: "root", Policies: []string{access.Root}, Path: "sys/init"}, MaxTTL)
	if err == nil {
		tx.Put(firstPath, &engine.Record{Index: engine.Index{Owner: Prefix + out.Accessor}})
	}
	return out, err
}

// First returns the accessor of the root token that the cluster began with, as long as that counts.
func First(v *state.View) string {
	x := v.Index(firstPath)
	if x == nil || v.RevisionOf(x.Owner) == 0 {
		return ""
	}
	return AccessorOf(x.Owner)
}
