package cert

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// edition is all roles and lists of revocations of a mount, ready for use.
type edition struct {
	roles []*trusted // in the order in which they are tried
	lists []*list
}

// trusted is a role with its certificates parsed.
type trusted struct {
	name        string
	role        *conclavev1.CertRole
	authorities *x509.CertPool
	// cas are the certificates in authorities.
	cas []*x509.Certificate
	// alone are certificates that vouch for nobody but themselves.
	alone []*x509.Certificate
	// selfSigned are the roots among the CAs. "openssl req -x509" makes client certificates like
	// that.
	selfSigned []*x509.Certificate
}

// match is a caller whom a role takes.
type match struct {
	*trusted
	// chains are the ways from the caller's certificate to a trusted authority, or the certificate
	// alone.
	chains [][]*x509.Certificate
}

func (f *match) leaf() *x509.Certificate { return f.chains[0][0] }

// maxEditions bounds the memory; beyond it all are worked out anew.
const maxEditions = 64

// edition returns the roles of the mount as they are in the state of the call.
func (m *method) edition(call *engine.Call) (*edition, error) {
	mark, ok, err := call.Tx.Get(editionPath)
	if err != nil || !ok {
		return new(edition), err
	}
	m.mu.Lock()
	known := m.editions[string(mark.Value)]
	m.mu.Unlock()
	if known != nil {
		return known, nil
	}
	e := new(edition)
	for _, name := range roles.Names(call.Tx) {
		role, _, err := engine.Load(call.Tx, rolePrefix+name, new(conclavev1.CertRole))
		if err != nil {
			return nil, err
		}
		t := &trusted{name: name, role: role}
		if err := t.parse(); err != nil {
			return nil, err
		}
		e.roles = append(e.roles, t)
	}
	// What is trusted by itself was meant; the order of names decides among the rest.
	slices.SortStableFunc(e.roles, func(a, b *trusted) int { return min(len(b.alone), 1) - min(len(a.alone), 1) })
	if e.lists, err = storedLists(call.Tx); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.editions == nil || len(m.editions) >= maxEditions {
		m.editions = map[string]*edition{}
	}
	m.editions[string(mark.Value)] = e
	return e, nil
}

func (t *trusted) parse() error {
	all, err := certificates(t.role.Certificate)
	if err != nil {
		return err
	}
	t.authorities = x509.NewCertPool()
	for _, c := range all {
		if c.IsCA {
			t.authorities.AddCert(c)
			t.cas = append(t.cas, c)
			if bytes.Equal(c.RawIssuer, c.RawSubject) {
				t.selfSigned = append(t.selfSigned, c)
			}
		} else {
			t.alone = append(t.alone, c)
		}
	}
	return nil
}

func certificates(text string) (all []*x509.Certificate, err error) {
	for rest := []byte(text); len(bytes.TrimSpace(rest)) > 0; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil || block.Type != "CERTIFICATE" || len(all) == 100 {
			return nil, errCertificates
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, errCertificates
		}
		all = append(all, c)
	}
	return all, nil
}

var errCertificates = fault.New(fault.Invalid, "expected at most 100 certificates in PEM format")

func checkRole(r *conclavev1.CertRole) error {
	t := &trusted{role: r}
	if err := t.parse(); err != nil {
		return err
	}
	if strings.TrimSpace(r.Certificate) == "" {
		return fault.New(fault.Invalid, "certificate must contain a trusted CA certificate or a single client certificate in PEM format")
	}
	if r.DisplayName != auth.Display(r.DisplayName) {
		return fault.New(fault.Invalid, "display_name must be a single line of at most 128 characters")
	}
	if _, err := certificates(r.OcspCaCertificates); err != nil {
		return err
	}
	for _, rule := range r.RequiredExtensions {
		if _, err := parseExtension(rule); err != nil {
			return err
		}
	}
	if r.OcspMaxRetries > 4 {
		return fault.New(fault.Invalid, "ocsp_max_retries must be at most 4")
	}
	return auth.CheckTerms(r)
}

// find returns the role that takes a caller: the named one, or the first that does.
func (e *edition) find(shown []*x509.Certificate, name string, now time.Time) (*match, error) {
	var closest error = fault.New(fault.Unauthenticated, "no role of the auth method trusts the CA of this certificate")
	if name != "" {
		closest = errNamed
	}
	for _, t := range e.roles {
		if name != "" && t.name != name {
			continue
		}
		chains, err := t.verify(shown, now)
		if err == nil {
			if err = t.takes(shown[0]); err == nil {
				return &match{t, chains}, nil
			}
			closest = err
		} else if errors.Is(err, errUnfit) || errors.Is(err, errIsCA) {
			closest = err
		}
	}
	return nil, closest
}

// errNamed is the same whether there is no such role or it trusts others.
var errNamed = fault.New(fault.Unauthenticated, "no role with this name trusts the CA of this certificate; check the name (CONCLAVE_ROLE), or omit it to try all roles")

var errIsCA = fault.New(fault.Unauthenticated, "a CA certificate is not valid for client authentication, unless it is self-signed and the role lists it; use a certificate with CA:FALSE")

var errUnfit = fault.New(fault.Unauthenticated, "the certificate has expired, is not valid yet or is not valid for client authentication")

// same compares all bytes: serial numbers and names can be had again.
func same(a, b *x509.Certificate) bool {
	if inject.Off("certificate-bytes") {
		return a.SerialNumber.Cmp(b.SerialNumber) == 0 && bytes.Equal(a.RawIssuer, b.RawIssuer)
	}
	return a.Equal(b)
}

// verify finds out whether a certificate is trusted, whomever it names.
func (t *trusted) verify(shown []*x509.Certificate, now time.Time) ([][]*x509.Certificate, error) {
	leaf := shown[0]
	if leaf.IsCA && !slices.ContainsFunc(t.selfSigned, leaf.Equal) {
		return nil, errIsCA
	}
	if leaf.KeyUsage != 0 && leaf.KeyUsage&x509.KeyUsageDigitalSignature == 0 {
		return nil, errUnfit
	}
	if slices.ContainsFunc(t.alone, func(c *x509.Certificate) bool { return same(c, leaf) }) {
		if now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
			return nil, errUnfit
		}
		return [][]*x509.Certificate{{leaf}}, nil
	}
	between := x509.NewCertPool()
	for _, c := range shown[1:] {
		between.AddCert(c)
	}
	chains, err := leaf.Verify(x509.VerifyOptions{
		Roots: t.authorities, Intermediates: between, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if _, stranger := errors.AsType[x509.UnknownAuthorityError](err); stranger {
		return nil, err
	}
	if err != nil {
		return nil, errUnfit
	}
	return chains, nil
}
