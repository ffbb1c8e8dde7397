package ca

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Former is an authority that another one has followed.
type Former struct {
	// Certificate is its own, DER.
	Certificate []byte `json:"certificate"`
	// Successor is the key of the next authority, certified by this one. Who trusts this one alone
	// can trust the next by it.
	Successor []byte `json:"successor"`
	// Ended says that what this authority has signed counts no more.
	Ended bool `json:"ended,omitempty"`
}

// Succession is all authorities that a cluster has had. It is immutable.
type Succession struct {
	Current *x509.Certificate
	Former  []Former // the latest last
}

// Next returns the authority that follows, and the proof of that, see Former.
func (a *Authority) Next(now time.Time) (next *Authority, proof []byte, err error) {
	if next, err = New(a.cluster, now); err != nil {
		return nil, nil, err
	}
	template := authorityTemplate(a.cluster, now)
	if end := a.certificate.NotAfter; template.NotAfter.After(end) {
		template.NotAfter = end
	}
	// Both have one name, so that programs that count the authorities between two names count none.
	// The ids of the keys tell them apart.
	template.SubjectKeyId, template.AuthorityKeyId = next.certificate.SubjectKeyId, a.certificate.SubjectKeyId
	proof, err = x509.CreateCertificate(rand.Reader, template, a.certificate, next.key.Public(), a.key)
	if err != nil {
		return nil, nil, fault.Wrap(err, fault.Internal, "cannot cross-sign the new CA")
	}
	return next, proof, nil
}

// Behind reports whether the other one tells more. Nothing of a succession is ever taken back.
func (s *Succession) Behind(other *Succession) bool {
	ended := func(s *Succession) bool { return len(s.Former) > 0 && s.Former[len(s.Former)-1].Ended }
	if len(s.Former) != len(other.Former) {
		return len(s.Former) < len(other.Former)
	}
	return ended(other) && !ended(s)
}

// Trusted are the authorities whose certificates count, the current one first.
func (s *Succession) Trusted() []*x509.Certificate {
	return s.authorities(func(f Former) bool { return !f.Ended })
}

// All are the authorities that the cluster has ever had, the current one first.
func (s *Succession) All() []*x509.Certificate {
	return s.authorities(func(Former) bool { return true })
}

func (s *Succession) authorities(which func(Former) bool) []*x509.Certificate {
	all := []*x509.Certificate{s.Current}
	for _, f := range slices.Backward(s.Former) {
		if c, err := x509.ParseCertificate(f.Certificate); err == nil && which(f) {
			all = append(all, c)
		}
	}
	return all
}

// maxProofs bounds the handshakes of clusters that change their authority again and again.
const maxProofs = 8

// Proofs certify each authority by the one before it, the current one first.
func (s *Succession) Proofs() (der [][]byte) {
	for _, f := range slices.Backward(s.Former[max(0, len(s.Former)-maxProofs):]) {
		der = append(der, f.Successor)
	}
	return der
}

// Shown is what a node shows behind its own certificate: the proofs, and then the authorities that
// count, the current one last. By that others learn of the next authority, and of the end of a
// former one.
func (s *Succession) Shown() [][]byte {
	der := s.Proofs()
	for _, c := range slices.Backward(s.Trusted()) {
		der = append(der, c.Raw)
	}
	return der
}

// Trust is the authorities by which somebody knows a cluster. It follows the cluster to its next
// ones. It is immutable.
type Trust struct {
	authorities []*x509.Certificate
	roots       *x509.CertPool
}

// NewTrust returns trust in these authorities.
func NewTrust(authorities ...*x509.Certificate) *Trust {
	t := &Trust{authorities, x509.NewCertPool()}
	for _, c := range authorities {
		t.roots.AddCert(c)
	}
	return t
}

// Authorities are those that are trusted.
func (t *Trust) Authorities() []*x509.Certificate { return t.authorities }

// Follows reports whether an authority is trusted, or certified by one that is, directly or by
// others between them.
func (t *Trust) Follows(authority *x509.Certificate, proofs []*x509.Certificate, now time.Time) bool {
	same := func(c *x509.Certificate) bool { return sameKey(c, authority) }
	return slices.ContainsFunc(t.authorities, same) || slices.ContainsFunc(t.follow(append(proofs, authority), now).authorities, same)
}

// Is reports whether these authorities are trusted, and no others.
func (t *Trust) Is(authorities []*x509.Certificate) bool { return sameSet(authorities, t.authorities) }

// Signed reports whether one of the authorities has signed a certificate.
func (t *Trust) Signed(c *x509.Certificate) bool {
	return slices.ContainsFunc(t.authorities, func(a *x509.Certificate) bool { return c.CheckSignatureFrom(a) == nil })
}

// Verify checks the chain that a node shows as the function Verify does. It also returns whom to
// trust from now on: t itself, unless the chain proves that the cluster has another authority, or
// shows that a former one has ended.
func (t *Trust) Verify(chain []*x509.Certificate, now time.Time) (Subject, *Trust, error) {
	leaf := chain[:min(1, len(chain))] // alone, as to look at proofs again and again takes its time
	if next := t.follow(chain, now); next != t {
		if s, err := Verify(leaf, next.roots, now); err == nil {
			return s, next, nil
		}
	}
	// A node may have heard of the next authority, and not have its certificate yet.
	s, err := Verify(leaf, t.roots, now)
	if err != nil && len(chain) > 1 { // its authority may lie between those that are known and the newest
		s, err = Verify(chain, t.roots, now)
	}
	return s, t, err
}

// follow goes from the authorities that are known to those that they have certified.
func (t *Trust) follow(chain []*x509.Certificate, now time.Time) *Trust {
	shown, proofs := t.sort(chain)
	if len(proofs) == 0 || t.Is(shown) {
		return t
	}
	known, passed := slices.Clone(t.authorities), map[*x509.Certificate]bool{}
	for _, proof := range slices.Backward(proofs) {
		i := slices.IndexFunc(known, func(a *x509.Certificate) bool { return proof.CheckSignatureFrom(a) == nil })
		if i >= 0 && !now.After(proof.NotAfter) {
			passed[known[i]] = true
			known = append(known, proof)
		}
	}
	var next []*x509.Certificate
	for _, a := range known {
		if i := slices.IndexFunc(shown, func(c *x509.Certificate) bool { return sameKey(a, c) }); i >= 0 && shown[i].CheckSignatureFrom(shown[i]) == nil {
			a = shown[i]
		} else if passed[a] {
			continue
		}
		if !slices.ContainsFunc(next, a.Equal) {
			next = append(next, a)
		}
	}
	if t.Is(next) {
		return t
	}
	return NewTrust(next...)
}

// maxShown bounds the work that a stranger's chain makes.
const maxShown = 2 * maxProofs

// sort finds the authorities of the same cluster in a chain: those that speak for themselves, and
// those that another one has certified.
func (t *Trust) sort(chain []*x509.Certificate) (shown, proofs []*x509.Certificate) {
	if len(t.authorities) == 0 || len(chain) > maxShown {
		return nil, nil
	}
	ours, ok := authorityCluster(t.authorities[0])
	for _, c := range chain {
		if cluster, is := authorityCluster(c); !ok || !is || cluster != ours {
			continue
		}
		if len(c.AuthorityKeyId) == 0 || bytes.Equal(c.AuthorityKeyId, c.SubjectKeyId) {
			shown = append(shown, c)
		} else {
			proofs = append(proofs, c)
		}
	}
	return shown, proofs
}

func sameKey(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

func sameSet(a, b []*x509.Certificate) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(c *x509.Certificate) bool { return !slices.ContainsFunc(b, c.Equal) })
}
