package member

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errJoinToken = fault.New(fault.Unauthenticated,
	"the join token is unknown, used or expired; create a new one with 'conclave operator join-token NODE'")

// joinedPath is where the answer to a join is kept for as long as its token would have lived.
func joinedPath(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return "core/joined/" + hex.EncodeToString(sum[:])
}

// joinedBefore answers a node that has joined and never heard of it. Its token is used, and only
// its own key proves that it is the same node.
func (s *Store) joinedBefore(tx *state.Tx, in *conclavev1.JoinRequest, now time.Time) (*conclavev1.JoinResponse, error) {
	r, ok, err := tx.Get(joinedPath(in.Secret))
	if err != nil {
		return nil, err
	}
	if !ok || r.Index.Expires <= now.Unix() {
		return nil, errJoinToken
	}
	out := new(conclavev1.JoinResponse)
	if err := proto.Unmarshal(r.Value, out); err != nil {
		return nil, err
	}
	request, err := x509.ParseCertificateRequest(in.CertificateRequest)
	if err != nil || request.CheckSignature() != nil {
		return nil, errJoinToken
	}
	m, err := Find(tx, in.NodeId)
	if err != nil || m.Incarnation != out.Incarnation || !bytes.Equal(m.PublicKey, request.RawSubjectPublicKeyInfo) {
		return nil, errJoinToken
	}
	return s.addPeers(tx, in, out)
}

// addPeers adds to the answer of a join how its node finds the others, unless it would misread
// what they have stored.
func (s *Store) addPeers(tx *state.Tx, in *conclavev1.JoinRequest, out *conclavev1.JoinResponse) (*conclavev1.JoinResponse, error) {
	if err := s.CheckFormat(tx.View, in.NodeId, in.Format); err != nil {
		return nil, err
	}
	gossip, _, err := tx.Get(GossipPath)
	if err != nil {
		return nil, err
	}
	out.GossipKey, out.Members, out.Format = gossip.Value, s.List(tx.View), state.FormatOf(tx.View)
	out.Ca, _ = tx.Open(state.OpenCA)
	former, _, err := authority.Former(tx)
	if err != nil {
		return nil, err
	}
	out.Former = former.Authorities
	return out, nil
}
