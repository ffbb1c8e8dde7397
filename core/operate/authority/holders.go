// Package authority is the cluster's certificate authority: what it signs, whom that names, and how
// another takes its place.
package authority

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"net"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Store signs certificates and knows whose they are. Make it with New.
type Store struct {
	host    domain.Host
	holders state.Cache[*x509.Certificate, uint64, string]
	issued  state.Cache[[sha256.Size]byte, uint64, ca.Subject]
}

// New returns a store.
func New(host domain.Host) *Store { return &Store{host: host} }

// KeyPath is the private key of the cluster's CA, PKCS #8.
const KeyPath = "core/authority"

// Holder finds the record of a certificate. Whom a certificate names never changes, so the answer
// is kept as long as the same authorities count.
func (s *Store) Holder(cert *x509.Certificate, now time.Time) (string, error) {
	if now.After(cert.NotAfter) {
		return "", fault.New(fault.Unauthenticated, "the certificate has expired; an operator can issue a new one with 'conclave operator cert issue'")
	}
	trusted, _ := s.host.State().Get(fsm.Open(state.OpenCA))
	if record, ok := s.holders.Get(cert, trusted.Revision); ok {
		return record, nil
	}
	// TLS has only proved that the client has the key. Each connection has another value with the
	// same bytes.
	fingerprint := sha256.Sum256(cert.Raw)
	subject, known := s.issued.Get(fingerprint, trusted.Revision)
	if !known {
		if cert.NotBefore.After(now) { // the clocks were ahead; its record says whether it is valid
			now = cert.NotBefore
		}
		var err error
		if subject, err = s.Verify(cert, now); err != nil || subject.Cluster != state.Cluster(s.host.State()) {
			var ofPartner bool
			if subject, ofPartner = s.verifyPartner(cert, now); !ofPartner {
				return "", fault.Wrap(err, fault.Unauthenticated, "the certificate was not issued by this cluster")
			}
		}
		s.issued.Put(fingerprint, trusted.Revision, subject)
	}
	if subject.Role == ca.Node {
		return "", fault.New(fault.Denied, "a node certificate is valid only between nodes; use a client or operator certificate")
	}
	record := CertificatePath(ca.Serial(cert), fingerprint[:])
	s.holders.Put(cert, trusted.Revision, record)
	return record, nil
}

// CertificatePath holds the fingerprint besides the serial number, so that only the certificate
// that was issued is found: TLS has checked a client's certificate, but not one that a member has
// forwarded.
func CertificatePath(serial string, fingerprint []byte) string {
	return access.CertificatesPrefix + serial + "/" + hex.EncodeToString(fingerprint)
}

// Verify verifies that an authority of the cluster that counts has issued a certificate, and
// returns whom it names.
func (s *Store) Verify(cert *x509.Certificate, now time.Time) (ca.Subject, error) {
	authorities, _, err := Of(s.host.State())
	if err != nil || authorities == nil {
		return ca.Subject{}, fault.Wrap(err, fault.Unauthenticated, "the cluster has no CA yet")
	}
	who, _, err := ca.NewTrust(authorities.Trusted()...).Verify([]*x509.Certificate{cert}, now)
	return who, err
}

// NodeCertificateTTL is how long the certificate of a node is valid unless configured otherwise.
const NodeCertificateTTL = 30 * 24 * time.Hour

// loopback are names by which only the node's own machine reaches it, so that each may be in the
// certificate of every node.
var loopback = []string{"localhost", "127.0.0.1", "::1"}

// IssueNode issues the certificate of a member, for its addresses, for the names that it asks for,
// and for programs beside it.
func IssueNode(a *ca.Authority, m *peerv1.MemberRecord, request []byte, now time.Time, life time.Duration) ([]byte, error) {
	if life == 0 {
		life = NodeCertificateTTL
	}
	peer, _, _ := net.SplitHostPort(m.PeerAddress)
	api, _, _ := net.SplitHostPort(m.ApiAddress)
	der, _, err := a.Issue(request, ca.Terms{
		Subject: ca.Subject{Cluster: a.Cluster(), Role: ca.Node, Name: m.Id, Incarnation: m.Incarnation},
		Now:     now, TTL: life, Hosts: slices.Concat([]string{peer, api}, loopback, ca.Asked(request)),
	})
	return der, err
}

// Load returns the authority with its key.
func (s *Store) Load(tx *state.Tx) (*ca.Authority, error) {
	certificate, _ := tx.Open(state.OpenCA)
	key, ok, err := tx.Get(KeyPath)
	if err != nil || !ok {
		return nil, fault.Wrap(err, fault.Internal, "the cluster CA is missing")
	}
	return ca.Load(certificate, secret.Copy(key.Value))
}

// Attest signs a text, and returns what it takes to verify that: the authority's certificate, and
// those of each authority by the one before it.
func (s *Store) Attest(tx *state.Tx, text []byte) (signature, certificate []byte, proofs [][]byte, err error) {
	a, err := s.Load(tx.In(tx.Root()))
	if err != nil {
		return nil, nil, nil, err
	}
	all, _, err := Of(s.host.State())
	if err != nil {
		return nil, nil, nil, err
	}
	digest := sha256.Sum256(text)
	signature, err = a.Sign(digest[:])
	return signature, a.Certificate(), all.Proofs(), err
}
