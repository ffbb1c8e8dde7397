// Package mtls makes the TLS settings of a node's ports from its one certificate.
//
// Everything is TLS 1.3; the HTTP port takes TLS 1.2 too. There are no session tickets, so that
// each connection is judged anew. Who may speak on a port is decided by the role in the
// certificate's URI: members on the peer port, everybody else on the API port.
package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Identity is the certificate of this node, which may be renewed at any time, and the authorities
// that it trusts, which may change.
type Identity struct {
	// Known, if set, reports whether the cluster knows a member by this key. Then the member's
	// certificate may be of an authority that has ended.
	Known func(node ca.Subject, publicKey []byte) bool

	trust   atomic.Pointer[ca.Trust]
	current atomic.Pointer[tls.Certificate]

	mu sync.Mutex
	// own remembers which certificates the cluster's authorities have signed, and members whose
	// they are, because each call asks. Both are right as long as the authorities are those of by.
	own     map[*x509.Certificate]bool
	members map[*x509.Certificate]ca.Subject
	by      *ca.Trust
}

// New returns an identity. The certificate's Leaf must be set.
func New(authority *x509.Certificate, certificate tls.Certificate) *Identity {
	i := new(Identity)
	i.Trust(authority)
	i.Renew(certificate)
	return i
}

// Trust trusts these authorities from now on, and no others but those that they certify.
func (i *Identity) Trust(authorities ...*x509.Certificate) {
	i.trust.Store(ca.NewTrust(authorities...))
}

// Signed reports whether an authority that is trusted has signed a certificate.
func (i *Identity) Signed(c *x509.Certificate) bool { return i.trust.Load().Signed(c) }

// Renew uses another certificate for new connections.
func (i *Identity) Renew(certificate tls.Certificate) { i.current.Store(&certificate) }

// Certificate is the one in use.
func (i *Identity) Certificate() *tls.Certificate { return i.current.Load() }

// API is for the ports that clients use: a certificate is optional there, as a token may take its
// place. It may be of any authority. The handshake proves that the client has its key, and core
// judges what it says: whether it is one of the cluster's own, or whether an auth method takes it.
func (i *Identity) API(protocols ...string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, NextProtos: protocols,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return i.Certificate(), nil },
		ClientAuth:     tls.RequestClientCert, VerifyConnection: small,
	}
}

// Certified is API for a port that only those may connect to who have a certificate of the cluster.
func (i *Identity) Certified(protocols ...string) *tls.Config {
	config := i.API(protocols...)
	config.ClientAuth = tls.RequireAnyClientCert
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if err := small(s); err != nil {
			return err
		}
		if now, leaf := time.Now(), s.PeerCertificates[0]; !i.Own(s) || now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
			return fault.New(fault.Unauthenticated, "this port requires a client certificate issued by the cluster")
		}
		return nil
	}
	return config
}

// WithTLS12 lets a port take TLS 1.2 too, for runtimes that have nothing newer. Its suites are
// those with forward secrecy and authenticated encryption.
func WithTLS12(config *tls.Config) *tls.Config {
	config.MinVersion = tls.VersionTLS12
	config.CipherSuites = []uint16{
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
	}
	return config
}

// Own reports whether an authority of the cluster has signed the certificate that the other end of
// a connection has shown.
func (i *Identity) Own(s tls.ConnectionState) bool {
	if len(s.PeerCertificates) == 0 {
		return false
	}
	leaf, trust := s.PeerCertificates[0], i.trust.Load()
	i.mu.Lock()
	defer i.mu.Unlock()
	i.remember(trust)
	own, known := i.own[leaf]
	if !known {
		own = trust.Signed(leaf)
		i.own[leaf] = own
	}
	return own
}

// remember forgets what was found out with other authorities, or of too many certificates. The
// caller holds the lock.
func (i *Identity) remember(trust *ca.Trust) {
	if i.by != trust || len(i.own)+len(i.members) > 10_000 {
		i.own, i.members, i.by = map[*x509.Certificate]bool{}, map[*x509.Certificate]ca.Subject{}, trust
	}
}

// maxChain bounds what a client can make every later step look at.
const maxChain = 32 << 10

func small(s tls.ConnectionState) error {
	size := 0
	for _, c := range s.PeerCertificates {
		size += len(c.Raw)
	}
	if size > maxChain || len(s.PeerCertificates) > 10 {
		return fault.New(fault.Invalid, "the client's certificate chain is too large")
	}
	return nil
}

// Check judges the other end of a connection between members.
type Check func(node ca.Subject, certificate *x509.Certificate) error

// Peer is for connections between members, at both ends. The key exchange is hybrid, so that what
// is recorded today stays secret when classical exchanges are broken.
func (i *Identity) Peer(protocols []string, check Check) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, NextProtos: protocols,
		CurvePreferences: []tls.CurveID{tls.X25519MLKEM768},
		GetCertificate:   func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return i.Certificate(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return i.Certificate(), nil
		},
		ClientAuth: tls.RequireAnyClientCert,
		// The chain is checked in VerifyConnection, by role and member instead of host name.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			node, err := i.Member(s)
			if err != nil {
				return err
			}
			return check(node, s.PeerCertificates[0])
		},
	}
}

// Member returns which member the other end of a connection is. A certificate that has merely
// expired, or is not valid yet, still counts between members, and so does one of an authority that
// has ended, if the cluster knows the key: who was off for long must find the others again.
func (i *Identity) Member(s tls.ConnectionState) (ca.Subject, error) {
	if len(s.PeerCertificates) == 0 {
		return ca.Subject{}, fault.New(fault.Unauthenticated, "the peer port accepts only cluster members")
	}
	leaf, trust := s.PeerCertificates[0], i.trust.Load()
	i.mu.Lock()
	i.remember(trust)
	node, known := i.members[leaf]
	i.mu.Unlock()
	if known {
		return node, nil
	}
	at := time.Now()
	if at.After(leaf.NotAfter) {
		at = leaf.NotAfter
	} else if at.Before(leaf.NotBefore) {
		at = leaf.NotBefore
	}
	node, next, err := trust.Verify(s.PeerCertificates, at)
	verified := err == nil
	if err != nil && i.Known != nil {
		if who, unclear := ca.Identify(leaf); unclear == nil && i.Known(who, leaf.RawSubjectPublicKeyInfo) {
			node, err = who, nil
		}
	}
	if err != nil {
		return ca.Subject{}, err
	}
	if node.Role != ca.Node {
		return ca.Subject{}, fault.New(fault.Denied, "the peer port accepts only cluster members, not %s certificates", node.Role)
	}
	if next != trust { // the others have gone on to another authority while this node was away
		i.trust.CompareAndSwap(trust, next)
	}
	if verified {
		i.mu.Lock()
		defer i.mu.Unlock()
		if i.by == trust {
			i.members[leaf] = node
		}
	}
	return node, nil
}
