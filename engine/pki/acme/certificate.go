package acme

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"math/big"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// certificate is a stored leaf certificate.
type certificate struct {
	*x509.Certificate
	record  *conclavev1.PKICertificateRecord
	serial  string
	revoked bool
}

var errNoCertificate = reject(http.StatusNotFound, "malformed", "this mount has not stored such a certificate")

func (x *exchange) loadCertificate(serial *big.Int) (c *certificate, err error) {
	c = &certificate{serial: pki.Serial(serial)}
	var found bool
	if c.record, found, err = pki.LoadCertificate(x.call.Tx, c.serial); err != nil {
		return nil, err
	}
	if !found {
		return nil, errNoCertificate
	}
	if c.Certificate, err = x509.ParseCertificate(c.record.Certificate); err != nil {
		return nil, fault.Wrap(err, fault.Internal, "the stored certificate is corrupt")
	}
	if c.IsCA {
		return nil, errNoCertificate
	}
	_, c.revoked, err = pki.LookupRevocation(x.call.Tx, c.record.CaId, c.serial)
	return c, err
}

// reasons are those of RFC 5280 that a subscriber can state: unspecified, keyCompromise,
// affiliationChanged, superseded and cessationOfOperation.
var reasons = []int{0, 1, 3, 4, 5}

// revoke is RFC 8555, section 7.6.
func (x *exchange) revoke() (*response, error) {
	var in struct {
		Certificate string
		Reason      int
	}
	if err := decode(x.payload, &in); err != nil {
		return nil, err
	}
	if !slices.Contains(reasons, in.Reason) {
		return nil, reject(http.StatusBadRequest, "badRevocationReason", "the reason must be one of %v", reasons)
	}
	der, _ := b64.DecodeString(in.Certificate)
	given, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, malformed("certificate must be DER in base64url without padding")
	}
	c, err := x.loadCertificate(given.SerialNumber)
	if err != nil {
		return nil, err
	}
	if !c.Equal(given) {
		return nil, errNoCertificate
	}
	switch allowed, err := x.mayRevoke(c); {
	case err != nil:
		return nil, err
	case !allowed:
		return nil, unauthorized("a revocation needs the key of the certificate, the account that ordered it, or valid authorizations for all its names")
	case c.revoked:
		return nil, reject(http.StatusBadRequest, "alreadyRevoked", "the certificate is already revoked")
	case x.account == nil:
		x.call.Identify("certificate key", c.Subject.CommonName, c.serial)
	}
	_, err = pki.RevokeSerial(x.call, c.serial, in.Reason)
	return &response{Status: http.StatusOK}, asProblem(err, http.StatusBadRequest, "malformed")
}

func (x *exchange) mayRevoke(c *certificate) (bool, error) {
	if x.account == nil {
		return x.key.equal(c.PublicKey), nil
	}
	// Control of a name gives no say over certificates that were issued under a policy.
	holder := engine.DecodeHolder(c.record.Holder)
	if holder.Kind != holderKind || holder.ID == x.account.Id {
		return holder.Kind == holderKind, nil
	}
	missing, err := identifiersIn(c.Certificate)
	if err != nil {
		return false, err
	}
	// Each order that is read becomes a guard of the transaction.
	left := maxOpenOrders
	for id, index := range idsBelow(x.call.Tx, x.ordersPath(), "") {
		if index.Expires <= x.call.Now.Unix() {
			continue
		}
		o, err := x.loadOrder(id)
		if left--; err != nil || left < 0 {
			return false, err
		}
		for _, a := range o.Authorizations {
			missing = slices.DeleteFunc(missing, func(id identifier) bool { return a.Status == statusValid && id == identifier{a.Type, a.Value} })
		}
		if len(missing) == 0 {
			return true, nil
		}
	}
	return false, nil
}

// parseCertificateID parses "KEYID.SERIAL" (RFC 9773, section 4.1).
func parseCertificateID(id string) (authorityKeyID []byte, serial *big.Int, err error) {
	first, second, _ := strings.Cut(id, ".")
	authorityKeyID, err = b64.DecodeString(strings.TrimRight(first, "="))
	number, wrong := b64.DecodeString(strings.TrimRight(second, "="))
	if err != nil || wrong != nil || len(id) > 256 || len(authorityKeyID) == 0 || len(number) == 0 {
		return nil, nil, malformed("a certificate ID must be the authority key ID and the serial number in base64url, separated by a dot")
	}
	return authorityKeyID, new(big.Int).SetBytes(number), nil
}

// renewalInfo suggests a renewal after two thirds of the lifetime, and immediately if the
// certificate has no valid chain.
func (x *exchange) renewalInfo(id string) (*response, error) {
	authorityKeyID, serial, err := parseCertificateID(id)
	if err != nil {
		return nil, err
	}
	c, err := x.loadCertificate(serial)
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(c.AuthorityKeyId, authorityKeyID) {
		return nil, errNoCertificate
	}
	status, err := pki.StatusOf(x.call, c.record.CaId, c.Certificate)
	if err != nil {
		return nil, err
	}
	expires := cmp.Or(status.Expires, c.NotAfter)
	lifetime := expires.Sub(c.NotBefore)
	start, end := expires.Add(-lifetime/3), expires.Add(-lifetime/6)
	if status.State != pki.StateValid {
		start, end = x.call.Now.Add(-2*time.Hour), x.call.Now.Add(-time.Hour) // in the past for a client with a slow clock too
	}
	out := jsonResponse(http.StatusOK, map[string]any{"suggestedWindow": map[string]string{"start": timestamp(start.Unix()), "end": timestamp(end.Unix())}})
	return addHeader(out, "Retry-After", strconv.Itoa(int(min(max(lifetime/24, time.Minute), 6*time.Hour).Seconds()))), nil
}
