package cert

import (
	"bytes"
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"slices"
	"time"

	"golang.org/x/crypto/ocsp"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// verdict is what an authority says of one of its certificates.
type verdict struct {
	revoked bool
	until   time.Time
}

// verdictKey names a certificate by its authority and number, and who was asked.
type verdictKey [sha256.Size]byte

const (
	maxVerdicts = 10_000
	// briefly is how long an answer counts that does not say it.
	briefly  = time.Minute
	ocspSkew = 5 * time.Minute
	ocspTime = 10 * time.Second
)

// checkOCSP asks the authority of a certificate whether it still stands, and returns until when
// that counts.
func (m *method) checkOCSP(ctx context.Context, call *engine.Call, f *match, terms outbound.Terms) (time.Time, error) {
	others, err := certificates(f.role.OcspCaCertificates)
	if err != nil {
		return time.Time{}, err
	}
	leaf, issuer := f.leaf(), issuerOf(f, call.Certificates, others)
	if issuer == nil {
		return time.Time{}, fault.New(fault.Unauthenticated, "the role requires an OCSP check (ocsp_enabled), but the issuer certificate was not sent and is not in ocsp_ca_certificates")
	}
	q := &question{leaf: leaf, issuer: issuer, others: others, terms: terms, match: f}
	key := q.key()
	m.mu.Lock()
	known := m.verdicts[key]
	m.mu.Unlock()
	if known == nil || !call.Now.Before(known.until) {
		known, err = engine.Ask(ctx, call, "ocsp "+hex.EncodeToString(key[:]), func(ctx context.Context) (*verdict, error) {
			v, err := q.ask(ctx, time.Now())
			if err == nil {
				m.remember(key, v)
			}
			return v, err
		})
	}
	switch {
	case err != nil && f.role.OcspFailOpen && fault.Is(err, fault.Unavailable):
		return time.Now().Add(briefly), nil
	case err != nil:
		return time.Time{}, err
	case known.revoked:
		return time.Time{}, errRevoked
	}
	return known.until, nil
}

func (m *method) remember(key verdictKey, v *verdict) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.verdicts == nil || len(m.verdicts) >= maxVerdicts {
		m.verdicts = map[verdictKey]*verdict{}
	}
	m.verdicts[key] = v
}

// issuerOf finds the certificate of the authority that has signed the caller's.
func issuerOf(f *match, shown, others []*x509.Certificate) *x509.Certificate {
	if len(f.chains[0]) > 1 {
		return f.chains[0][1]
	}
	for _, c := range slices.Concat(shown[1:], others) {
		if f.leaf().CheckSignatureFrom(c) == nil {
			return c
		}
	}
	return nil
}

// question is for the authority of one certificate.
type question struct {
	*match
	leaf, issuer *x509.Certificate
	others       []*x509.Certificate
	terms        outbound.Terms
}

func (q *question) key() (key verdictKey) {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%x %x %q %d %t", sha256.Sum256(q.leaf.Raw), sha256.Sum256(q.issuer.Raw), q.servers(), q.role.OcspThisUpdateMaxAge, q.role.OcspQueryAllServers)
	_, _ = h.Write([]byte(q.role.OcspCaCertificates))
	h.Sum(key[:0])
	return key
}

func (q *question) servers() []string {
	if len(q.role.OcspServersOverride) > 0 {
		return q.role.OcspServersOverride
	}
	return q.leaf.OCSPServer
}

// ask asks one server after the other until one answers, or all of them. One that says "revoked" is
// believed.
func (q *question) ask(ctx context.Context, now time.Time) (*verdict, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ocspTime)
	defer cancel()
	request, err := ocsp.CreateRequest(q.leaf, q.issuer, nil)
	if err != nil {
		return nil, err
	}
	var good *verdict
	problem := errors.New("the certificate specifies no OCSP server")
	for _, server := range q.servers()[:min(8, len(q.servers()))] {
		v, err := q.askServer(ctx, server, request, now)
		if err != nil {
			problem = err
			continue
		}
		if good == nil || v.revoked || v.until.Before(good.until) {
			good = v
		}
		if v.revoked || !q.role.OcspQueryAllServers {
			return v, nil
		}
	}
	if good == nil {
		return nil, fault.Wrap(problem, fault.Unavailable, "cannot get the OCSP status of the certificate; try again later")
	}
	return good, nil
}

func (q *question) askServer(ctx context.Context, server string, request []byte, now time.Time) (v *verdict, err error) {
	for range 1 + q.role.OcspMaxRetries {
		var r *http.Request
		if r, err = http.NewRequestWithContext(ctx, http.MethodPost, server, bytes.NewReader(request)); err != nil {
			return nil, err
		}
		r.Header.Set("Content-Type", "application/ocsp-request")
		r.Header.Set("Accept", "application/ocsp-response")
		var answer *outbound.Answer
		if answer, err = q.terms.Do(r); err != nil {
			continue
		}
		if answer.Status != http.StatusOK {
			err = fmt.Errorf("an OCSP server returned status %d", answer.Status)
			continue
		}
		if v, err = q.judge(answer.Body, now); err == nil {
			return v, nil
		}
	}
	return nil, err
}

// judge takes an answer only if it is about this certificate of this authority, new, and signed by
// whom the authority lets.
func (q *question) judge(der []byte, now time.Time) (*verdict, error) {
	r, err := ocsp.ParseResponseForCert(der, q.leaf, nil)
	if err != nil {
		return nil, err
	}
	if err := q.about(r); err != nil && !inject.Off("ocsp-issuer") {
		return nil, err
	}
	if err := q.signed(r, now); err != nil {
		return nil, err
	}
	until := r.NextUpdate
	if until.IsZero() {
		until = now.Add(briefly)
	}
	oldest := time.Duration(min(q.role.OcspThisUpdateMaxAge, 366*24*3600)) * time.Second
	if oldest > 0 && r.ThisUpdate.Add(oldest).Before(until) {
		until = r.ThisUpdate.Add(oldest)
	}
	if r.ThisUpdate.After(now.Add(ocspSkew)) || !now.Before(until) {
		return nil, errors.New("an OCSP response is too old or not yet valid")
	}
	if r.Status == ocsp.Unknown {
		return nil, errors.New("an OCSP server does not know the certificate")
	}
	return &verdict{revoked: r.Status == ocsp.Revoked, until: until}, nil
}

// signed checks who vouches for an answer: the authority, whom it has made a responder, or whom the
// role names.
func (q *question) signed(r *ocsp.Response, now time.Time) error {
	for _, c := range append([]*x509.Certificate{q.issuer}, q.others...) {
		if r.CheckSignatureFrom(c) == nil {
			return nil
		}
	}
	// Any certificate of the authority could sign, so it must be made for this: else a revoked
	// caller would speak for themselves.
	c := r.Certificate
	if c == nil || r.CheckSignatureFrom(c) != nil || c.CheckSignatureFrom(q.issuer) != nil || now.Before(c.NotBefore) || now.After(c.NotAfter) ||
		!slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageOCSPSigning) {
		return errors.New("an OCSP response is not signed by an authorized responder")
	}
	return nil
}

// The parts of an answer (RFC 6960) that name the certificate. The library compares numbers alone,
// which are unique with one authority only.
type (
	certID struct {
		Algorithm pkix.AlgorithmIdentifier
		Name, Key []byte
		Serial    *big.Int
	}
	responseData struct {
		Version   int `asn1:"optional,default:0,explicit,tag:0"`
		Responder asn1.RawValue
		Produced  time.Time `asn1:"generalized"`
		Responses []struct{ ID certID }
	}
)

func (q *question) about(r *ocsp.Response) error {
	var data responseData
	if _, err := asn1.Unmarshal(r.TBSResponseData, &data); err != nil {
		return err
	}
	var key struct {
		Algorithm pkix.AlgorithmIdentifier
		Key       asn1.BitString
	}
	if _, err := asn1.Unmarshal(q.issuer.RawSubjectPublicKeyInfo, &key); err != nil {
		return err
	}
	i := slices.IndexFunc(data.Responses, func(r struct{ ID certID }) bool { return r.ID.Serial.Cmp(q.leaf.SerialNumber) == 0 })
	if i < 0 {
		return errors.New("an OCSP response is for other certificates")
	}
	id := data.Responses[i].ID
	if !r.IssuerHash.Available() ||
		!bytes.Equal(id.Name, digest(r.IssuerHash, q.issuer.RawSubject)) || !bytes.Equal(id.Key, digest(r.IssuerHash, key.Key.RightAlign())) {
		return errors.New("an OCSP response is for another certificate")
	}
	return nil
}

func digest(by crypto.Hash, b []byte) []byte {
	h := by.New()
	_, _ = h.Write(b)
	return h.Sum(nil)
}
