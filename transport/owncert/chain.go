package owncert

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/span"
)

// pair is a key with its chain.
type pair struct {
	tls.Certificate
	// chain begins with the leaf, followed by the longest-lasting certificate of its issuer.
	chain []*x509.Certificate
	// hasIssuer says that the file has the issuer of the leaf, which can be a root.
	hasIssuer bool
}

// newPair takes certificates in any order, and leaves out roots and those of other chains.
func newPair(all []*x509.Certificate, key crypto.Signer) (*pair, error) {
	slices.SortStableFunc(all, func(a, b *x509.Certificate) int { return b.NotAfter.Compare(a.NotAfter) })
	at := slices.IndexFunc(all, func(c *x509.Certificate) bool { return belongTogether(key, c.PublicKey) })
	if at < 0 {
		return nil, errors.New("no certificate matches the private key; use the key that the certificate was requested with")
	}
	leaf := all[at]
	hasIssuer := slices.ContainsFunc(all, func(c *x509.Certificate) bool { return signed(c, leaf) })
	if !hasIssuer && slices.ContainsFunc(all, func(c *x509.Certificate) bool { return c.IsCA }) {
		return nil, errNoIssuer(leaf)
	}
	p := &pair{tls.Certificate{PrivateKey: key, Leaf: leaf}, []*x509.Certificate{leaf}, hasIssuer}
	for i := 0; i < len(p.chain); i++ {
		p.Certificate.Certificate = append(p.Certificate.Certificate, p.chain[i].Raw)
		for _, c := range all {
			if !slices.ContainsFunc(p.chain, c.Equal) && signed(c, p.chain[i]) && !signed(c, c) {
				p.chain = append(p.chain, c)
			}
		}
	}
	return p, nil
}

func errNoIssuer(leaf *x509.Certificate) error {
	return fmt.Errorf("the chain lacks the certificate of the issuer %q; add it to the file", leaf.Issuer)
}

func signed(parent, child *x509.Certificate) bool {
	named := bytes.Equal(parent.RawSubject, child.RawIssuer) || strings.EqualFold(parent.Subject.String(), child.Issuer.String())
	return named && parent.CheckSignature(child.SignatureAlgorithm, child.RawTBSCertificate, child.Signature) == nil
}

func (p *pair) checkPurpose(names []string) error {
	if usages := p.Leaf.ExtKeyUsage; len(usages)+len(p.Leaf.UnknownExtKeyUsage) > 0 && !slices.Contains(usages, x509.ExtKeyUsageServerAuth) && !slices.Contains(usages, x509.ExtKeyUsageAny) {
		return errors.New("the certificate lacks the extended key usage serverAuth; request a server certificate")
	}
	for _, name := range names {
		if p.Leaf.VerifyHostname(name) != nil {
			return fmt.Errorf("the certificate is not valid for %s, because its DNS alternative names are %q and its IP addresses are %s; request another, or change listen.tls_names",
				name, p.Leaf.DNSNames, p.Leaf.IPAddresses)
		}
	}
	return nil
}

// limiting returns the leaf or its issuer, whichever expires first. Certificates further up are
// often cross-signed roots, which clients do not need.
func (p *pair) limiting() *x509.Certificate {
	if len(p.chain) > 1 && p.chain[1].NotAfter.Before(p.Leaf.NotAfter) {
		return p.chain[1]
	}
	return p.Leaf
}

func (p *pair) limitingName() string {
	if c := p.limiting(); c != p.Leaf {
		return fmt.Sprintf("the certificate of the issuer %q", c.Subject)
	}
	return "the certificate"
}

func (p *pair) checkTime(now time.Time) error {
	if end := p.limiting().NotAfter; now.After(end) {
		return fmt.Errorf("%s expired at %s; renew it", p.limitingName(), span.Date(end))
	}
	if now.Before(p.Leaf.NotBefore) {
		return fmt.Errorf("the certificate is not valid before %s; wait, or check the clock", span.Date(p.Leaf.NotBefore))
	}
	return nil
}

// checkReplaces catches a renewal that was installed without its intermediate. Public CAs alternate
// between intermediates, so the issuer need not be the previous one.
func (p *pair) checkReplaces(previous *pair) error {
	if !p.hasIssuer && len(previous.chain) > 1 && !bytes.Equal(p.Leaf.RawIssuer, previous.chain[len(previous.chain)-1].RawIssuer) {
		return errNoIssuer(p.Leaf)
	}
	return nil
}
