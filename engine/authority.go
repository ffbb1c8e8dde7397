package engine

import (
	"context"
	"crypto/x509"
	"math/big"
	"strings"
	"time"
)

// Authority is what core needs of an engine with Credentials.Issued, besides finding and revoking
// certificates.
type Authority struct {
	// Kind is that of the certificates in the inventory.
	Kind string
	// IssuerIDs returns the ID of the issuer with a name or ID, followed by those of the others
	// with its subject and key. It returns NotFound if there is none.
	IssuerIDs func(call *Call, ref string) ([]string, error)
	// Replay buffers a revocation that may have been lost, and reports whether it was. It returns
	// NotFound if the mount does not have the issuer.
	Replay func(call *Call, r Revocation) (added bool, err error)
	// ParseLists reads revocation lists that the mount has published. It rejects the lists of
	// other issuers, as far as it can tell.
	ParseLists func(call *Call, lists [][]byte) (*PublishedLists, error)
	// Republish makes the next lists supersede all that were ever published.
	Republish func(call *Call) error
	// X509 is nil for other kinds of certificates.
	X509 *X509Authority
}

// PublishedLists is the content of some revocation lists.
type PublishedLists struct {
	Revocations []Revocation
	// Generated is the time of the oldest list.
	Generated time.Time
	// Uncovered names the issuers whose list is missing.
	Uncovered []string
}

// X509Authority serves auth methods and the "pki" rotator.
type X509Authority struct {
	// Status reports whether one of the mount's keys has signed a certificate, and if so whether
	// the certificate is revoked.
	Status func(call *Call, c *x509.Certificate) (signed, revoked bool, err error)
	// StatusByID reports whether the mount has revoked a certificate or CA. Anybody can create a CA
	// with any key ID, so ownsID reports whether the ID is the hash of that CA's key.
	StatusByID func(call *Call, id CertificateID) (revoked, ownsID bool, err error)
	// Revoke buffers the revocation of a certificate for key compromise, if it was signed here.
	Revoke func(call *Call, c *x509.Certificate) (signed bool, err error)
	// Renew issues and stores a certificate with a new key and the names of an earlier one, as far
	// as a role allows them.
	Renew func(ctx context.Context, call *Call, role string, earlier *x509.Certificate, holder Holder) (*KeyPair, error)
	// Satisfying returns the roles that can issue a certificate which a rule accepts.
	Satisfying func(call *Call, rule *TrustRule) ([]string, error)
	// Adopt buffers copies of the revocations and retirements that other mounts have for this
	// mount's issuers.
	Adopt func(call *Call) error
	// Dependents counts the valid, stored certificates in the namespace that need a CA certificate,
	// which has the given name in the inventory.
	Dependents func(call *Call, name string) (int, error)
}

// CertificateID names a certificate by the key ID of its CA. Without a serial number, it names that
// CA itself.
type CertificateID struct {
	KeyID  []byte
	Serial *big.Int
}

// KeyPair is a certificate with its chain and private key, in PEM.
type KeyPair struct{ Certificate, Chain, PrivateKey string }

// TrustRule describes the client certificates that a role of an auth method accepts.
type TrustRule struct {
	// Role is the path of the role in its mount.
	Role string
	CAs  []*x509.Certificate
	// Patterns are all patterns for names and URIs in the role, in the form of Glob.
	Patterns []string
	// Accepts evaluates the names and organizational units of a certificate, which need not be
	// signed.
	Accepts func(*x509.Certificate) bool
}

// Trust connects the auth methods with the engines that issue their credentials. Core implements
// it.
type Trust interface {
	// Revoked reports whether an issuer of this cluster has revoked a certificate. It fails while
	// that issuer may have lost revocations.
	Revoked(call *Call, c *x509.Certificate) (bool, error)
	// RevokedID is Revoked for a certificate that is no longer at hand. It knows only the
	// revocations that the issuer has.
	RevokedID(call *Call, id CertificateID) (bool, error)
	// Satisfying returns the paths of the roles in the namespace that can issue a certificate
	// which a rule accepts.
	Satisfying(call *Call, rule *TrustRule) ([]string, error)
	// Rules returns those of the auth methods in the namespace. Their Role is a whole path.
	Rules(call *Call) ([]*TrustRule, error)
	// Records returns the records at a path in the namespace's mounts of a type, in any order.
	Records(call *Call, mountType, path string) ([]*Record, error)
}

// MatchName reports whether a name of a certificate is selected by a name, or by "*." and a domain.
// A wildcard name is selected by each name that it is valid for. Case is ignored.
func MatchName(selector, name string) bool {
	selector, name = strings.ToLower(strings.TrimSuffix(selector, ".")), strings.ToLower(strings.TrimSuffix(name, "."))
	if domain, ok := strings.CutPrefix(selector, "*."); ok {
		return strings.HasSuffix(name, "."+domain)
	}
	_, domain, qualified := strings.Cut(selector, ".")
	return name == selector || qualified && name == "*."+domain
}
