package member

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errJoinToken = fault.New(fault.Unauthenticated,
	"the join token is unknown, used or expired; create a new one with 'conclave operator join-token NODE'")

// join takes a node in: its record and the end of its token are one change, so a token works once.
// Who has lost the answer gets it again.
func (s *Store) join(ctx context.Context, call *engine.Call, in *conclavev1.JoinRequest) (*conclavev1.JoinResponse, error) {
	if strings.Contains(in.Secret, ".") { // a JWT; the secrets of join tokens are in base32
		return s.JoinByRule(ctx, call, in)
	}
	tx := state.Whole(call.Tx)
	path := joinPath(in.Secret)
	r, ok, err := tx.Get(path)
	if err != nil {
		return nil, err
	}
	if !ok {
		return s.joinedBefore(tx, in, call.Now)
	}
	if r.Index.Expires <= call.Now.Unix() {
		return nil, errJoinToken
	}
	token := new(peerv1.JoinTokenRecord)
	if err := proto.Unmarshal(r.Value, token); err != nil {
		return nil, err
	}
	if token.NodeId != in.NodeId {
		return nil, fault.New(fault.Denied, "the join token is for another node ID")
	}
	if _, taken := tx.Open(state.OpenMembers + in.NodeId); taken {
		return nil, errTaken(in.NodeId)
	}
	out, err := s.Add(tx, in, call.Now)
	if err != nil {
		return nil, err
	}
	tx.Delete(path)
	kept := &conclavev1.JoinResponse{ClusterId: out.ClusterId, Incarnation: out.Incarnation, Certificate: out.Certificate, Ca: out.Ca}
	return out, state.Write(tx, joinedPath(in.Secret), kept, r.Index.Expires)
}

// Add makes a node a member. The caller has authorized that, and the ID is free.
func (s *Store) Add(tx *state.Tx, in *conclavev1.JoinRequest, now time.Time) (*conclavev1.JoinResponse, error) {
	return s.Readmit(tx, &peerv1.MemberRecord{
		Id: in.NodeId, Incarnation: tx.View.Revision().Index + 1, PeerAddress: in.PeerAddress, ApiAddress: in.ApiAddress,
		GossipAddress: in.GossipAddress, HttpAddress: in.HttpAddress, Datacenter: in.Datacenter, Zone: in.Zone, Replica: in.Replica,
	}, in, now)
}

// Readmit stores the record of a member, and responds to its join with a new certificate.
func (s *Store) Readmit(tx *state.Tx, m *peerv1.MemberRecord, in *conclavev1.JoinRequest, now time.Time) (*conclavev1.JoinResponse, error) {
	der, err := s.admit(tx, m, in.CertificateRequest, now)
	if err != nil {
		return nil, err
	}
	return s.addPeers(tx, in, &conclavev1.JoinResponse{ClusterId: state.Cluster(s.host.State()), Incarnation: m.Incarnation, Certificate: der})
}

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
