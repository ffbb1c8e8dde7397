package authority

import (
	"crypto/x509"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/fsm"
)

// A follower cluster has an authority of its own, and the records of the certificates that its
// primary has issued. Those certificates go on working, with the tokens and leases that they hold.

// partners are the authorities of the clusters that this one has followed.
func partners(s *fsm.State) []*x509.Certificate {
	r, _ := s.Get(fsm.Open(state.OpenPartnerCA))
	all, _ := x509.ParseCertificates(r.Value) // what does not parse is not trusted
	return all
}

// OfClients returns all authorities whose client certificates count: DER, one after the other.
func OfClients(s *fsm.State) (der []byte, err error) {
	own, _, err := Of(s)
	if err != nil {
		return nil, err
	}
	all := slices.Concat(own.Trusted(), partners(s))
	for i, a := range all {
		if slices.IndexFunc(all, a.Equal) == i {
			der = append(der, a.Raw...)
		}
	}
	return der, nil
}

// TrustPartner lets the client certificates of what OfClients has returned elsewhere count here.
func TrustPartner(tx *state.Tx, der []byte) {
	if before, _ := tx.Open(state.OpenPartnerCA); !slices.Equal(before, der) {
		current, _ := tx.Open(state.OpenCA)
		tx.PutOpen(state.OpenPartnerCA, der)
		tx.PutOpen(state.OpenCA, current)
	}
}

func (s *Store) verifyPartner(cert *x509.Certificate, now time.Time) (ca.Subject, bool) {
	newest := s.host.State()
	if who, err := ca.Identify(cert); err != nil || who.Cluster == state.Cluster(newest) {
		return ca.Subject{}, false
	}
	for _, a := range partners(newest) {
		if who, _, err := ca.NewTrust(a).Verify([]*x509.Certificate{cert}, now); err == nil {
			return who, true
		}
	}
	return ca.Subject{}, false
}

// ownCertificates are those of certificates that no other cluster has issued. The end of an
// authority here does not concern the others.
func (s *Store) ownCertificates(v *state.View, now time.Time) ([]*conclavev1.Certificate, error) {
	own, _, err := Of(v.State())
	if err != nil {
		return nil, err
	}
	foreign := map[string]bool{}
	for _, a := range partners(v.State()) {
		foreign[ca.Serial(a)] = !slices.ContainsFunc(own.All(), a.Equal)
	}
	all, err := s.Certificates(v, now)
	return slices.DeleteFunc(all, func(c *conclavev1.Certificate) bool { return foreign[c.Authority] }), err
}
