package member

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// A node rejects a member at an address that it does not have on record, and only an admitted
// member can bring it a newer record. An AddressProof breaks that cycle. The key of the CA is
// encrypted, so a copy of a disk cannot sign one, and a sealed node can verify one.

// ProveRecordedAddress returns a proof of this node's record, or nil if the node is sealed or is
// not at that address.
func (s *Store) ProveRecordedAddress() *peerv1.AddressProof {
	done, err := s.host.Use()
	if err != nil {
		return nil
	}
	defer done()
	v, err := s.host.View()
	if err != nil {
		return nil
	}
	m, revision := Record(v.State(), ServerID(s.cfg.ID, s.cfg.Incarnation))
	if m.GetPeerAddress() != s.cfg.PeerAddress {
		return nil
	}
	a, err := s.authority.Load(v.Begin(false))
	if err != nil {
		return nil
	}
	proof, _ := s.signAddress(a, v.State(), revision) // the next announcement tries again
	return proof
}

// ProveMove returns the proof that key shares have approved this node's address. It needs no
// leader, only a state and the root key that opens it.
func (s *Store) ProveMove(at *fsm.State, root *secret.Bytes) (*peerv1.AddressProof, error) {
	wrapped, _ := at.Get(fsm.Open(state.OpenKeyring))
	ring, err := keyring.Unwrap(root, state.Cluster(at), wrapped.Value)
	if err != nil {
		return nil, err
	}
	defer ring.Wipe()
	cipher := state.NewCipher(ring, "", nil)
	name := cipher.Name(authority.KeyPath)
	stored, _ := at.Get(name)
	_, key, err := cipher.Decrypt(nil, name, stored.Value)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot read the key of the cluster CA")
	}
	defer secret.Wipe(key.Value)
	certificate, _ := at.Get(fsm.Open(state.OpenCA))
	a, err := ca.Load(certificate.Value, secret.Copy(key.Value))
	if err != nil {
		return nil, err
	}
	return s.signAddress(a, at, 0)
}

func (s *Store) signAddress(a *ca.Authority, at *fsm.State, revision uint64) (*peerv1.AddressProof, error) {
	proof := &peerv1.AddressProof{Address: s.cfg.PeerAddress, Revision: revision, Generation: generationOf(at)}
	signature, err := a.Sign(addressDigest(ServerID(s.cfg.ID, s.cfg.Incarnation), proof))
	if err != nil {
		return nil, err
	}
	proof.Signature = signature
	return proof, nil
}

func addressDigest(server string, p *peerv1.AddressProof) []byte {
	digest := sha256.Sum256(fmt.Appendf(nil, "conclave address %q %q %d %d", server, p.Address, p.Revision, p.Generation))
	return digest[:]
}

// generationOf returns the generation of the key shares, or 0 for an empty state.
func generationOf(s *fsm.State) uint32 {
	stored, _ := s.Get(fsm.Open(state.OpenParams))
	params, err := seal.ParseParams(stored.Value)
	if err != nil {
		return 0
	}
	return params.Generation
}

// IsSigned reports whether one of the CAs has signed a proof for a member.
func IsSigned(p *peerv1.AddressProof, server string, authorities []*x509.Certificate) bool {
	digest := addressDigest(server, p)
	return slices.ContainsFunc(authorities, func(c *x509.Certificate) bool {
		key, ok := c.PublicKey.(*ecdsa.PublicKey)
		return ok && ecdsa.VerifyASN1(key, digest, p.Signature)
	})
}

// IsNewer reports whether a proof says something that a state lacks: a later record of the member,
// or a move that shares have approved which no rekey has replaced.
func IsNewer(p *peerv1.AddressProof, server string, s *fsm.State) bool {
	m, revision := Record(s, server)
	if p.Revision != 0 {
		return p.Revision > revision
	}
	return p.Address != m.GetPeerAddress() && p.Generation >= generationOf(s)
}
