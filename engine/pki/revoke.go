package pki

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The reason codes of RFC 5280, section 5.3.1, that the engine uses itself.
const (
	reasonKeyCompromise = 1
	reasonCACompromise  = 2
	reasonSuperseded    = 4
)

// reasons lacks certificateHold, because a revocation is permanent.
var reasons = map[string]int{
	"": 0, "unspecified": 0, "key_compromise": reasonKeyCompromise, "ca_compromise": reasonCACompromise,
	"affiliation_changed": 3, "superseded": reasonSuperseded, "cessation_of_operation": 5, "privilege_withdrawn": 9,
}

// Revocation is an entry of a CA's revocation list. Its record has no value, so that a CRL is built
// from the index alone:
//
//	\x00revoked/3a:0f:91/CAID  Index{Expires: NotAfter, Description: "1798312412 1"}  (At, Reason)
type Revocation struct {
	CA, Serial string
	// NotAfter is the certificate's. If it is zero, the entry never expires.
	NotAfter, At time.Time
	Reason       int
}

func revokedPath(ca, serial string) string { return revokedPrefix + serial + "/" + ca }

func revocationOf(ca, serial string, x *engine.Index) Revocation {
	at, reason, _ := strings.Cut(x.Description, " ")
	unix, _ := strconv.ParseInt(at, 10, 64)
	code, _ := strconv.Atoi(reason)
	return Revocation{CA: ca, Serial: serial, NotAfter: engine.UnixTime(x.Expires), At: time.Unix(unix, 0), Reason: code}
}

// LookupRevocation reads one stored revocation. StatusOf tells whether a certificate is valid.
func LookupRevocation(tx engine.Tx, ca, serial string) (Revocation, bool, error) {
	r, ok, err := tx.Get(revokedPath(ca, serial))
	if err != nil || !ok {
		return Revocation{}, false, err
	}
	return revocationOf(ca, serial, &r.Index), true, nil
}

// Revoke adds a revocation, or returns the one that exists. The certificate need not be stored. If
// it is an issuer of this mount, the issuer is revoked.
func Revoke(call *engine.Call, r Revocation) (Revocation, error) {
	r, err := addRevocation(call, r)
	if err != nil {
		return r, err
	}
	issuer, err := issuerWithSerial(call, r.CA, r.Serial)
	if err != nil || issuer == nil {
		return r, err
	}
	return r, RevokeIssuer(call, issuer, r.Reason)
}

func addRevocation(call *engine.Call, r Revocation) (Revocation, error) {
	earlier, revoked, err := LookupRevocation(call.Tx, r.CA, r.Serial)
	if err != nil {
		return r, err
	}
	if revoked {
		r = earlier
	} else if err := storeRevocation(call, &r); err != nil {
		return r, err
	}
	call.AuditRevoked(engine.Revocation{Issuer: r.CA, Serial: r.Serial, Expires: r.NotAfter, Reason: r.Reason})
	return r, nil
}

func storeRevocation(call *engine.Call, r *Revocation) error {
	tidy, err := tidyConfig.get(call)
	if err != nil {
		return err
	}
	r.At = cmp.Or(r.At, call.Now).Truncate(time.Second)
	index := engine.Index{Description: fmt.Sprintf("%d %d", r.At.Unix(), r.Reason)}
	if !r.NotAfter.IsZero() {
		if index.Expires = r.NotAfter.Unix(); tidy.Enabled && tidy.TidyRevokedCerts {
			index = index.DeletedAt(r.NotAfter.Add(max(seconds(tidy.SafetyBuffer), keepRevocations)))
		}
	}
	call.Tx.Put(revokedPath(r.CA, r.Serial), &engine.Record{Index: index})
	touchHead(call.Tx, r.CA)
	stored, ok, err := call.Tx.Get(certPrefix + r.Serial)
	if ok { // the inventory reads an entry again when its record is written
		call.Tx.Put(certPrefix+r.Serial, stored)
		if c, err := findCertificate(call.Tx, r.Serial); err == nil && c.CaId == r.CA { // a damaged one is still revoked
			noteCompromised(call, c.cert, r.Reason)
		}
	}
	return cmp.Or(err, announceRevocation(call, r.Serial))
}

// issuerWithSerial returns the issuer whose certificate a CA has signed with a serial number, or
// nil.
func issuerWithSerial(call *engine.Call, ca, serial string) (*Issuer, error) {
	c, err := readCatalog(call)
	for _, e := range c.Issuers {
		if slices.Contains(e.Serials, serial) {
			if i, err := loadIssuer(call, e.Id); err != nil || i.ParentCaId == ca {
				return i, err
			}
		}
	}
	return nil, err
}

// RevokeSerial revokes a stored certificate.
func RevokeSerial(call *engine.Call, serial string, reason int) (Revocation, error) {
	c, err := findCertificate(call.Tx, serial)
	if err != nil {
		return Revocation{}, err
	}
	return Revoke(call, Revocation{CA: c.CaId, Serial: c.serial, NotAfter: c.cert.NotAfter, Reason: reason})
}

// RevokeIssuer stops an issuer from issuing, and adds its current and earlier certificates to the
// list of its parent. A root is listed by itself, which clients ignore but a restore can replay.
func RevokeIssuer(call *engine.Call, i *Issuer, reason int) error {
	others, err := revokedWith(call, i, reason)
	if err != nil {
		return err
	}
	for _, o := range others {
		call.Warn("the issuer %s is another certificate of the same CA, so it is also revoked", o.label())
		if err := cmp.Or(revokeOne(call, o, reason), warnIfIssuerUnlisted(call, o, reason)); err != nil {
			return err
		}
	}
	noteCompromised(call, i.Cert, reason)
	if err := revokeOne(call, i, reason); err != nil || !isCompromise(reason) {
		return err
	}
	return storeCompromise(call, i.identity)
}

// revokedWith returns the other certificates of a CA that end with one: all after a compromise, or
// else the cross-signed ones of a root that is neither superseded nor reissued.
func revokedWith(call *engine.Call, i *Issuer, reason int) (others []*Issuer, err error) {
	if reason == reasonSuperseded || !isCompromise(reason) && !hasSigned(i.Cert, i.Cert) {
		return nil, nil
	}
	all, err := Issuers(call)
	deleted, failed := deletedSigners(call)
	if err = cmp.Or(err, failed); err != nil {
		return nil, err
	}
	for _, o := range append(all, deleted...) {
		switch {
		case o.identity != i.identity || o.Cert.Equal(i.Cert) || o.RevokedAt != 0 || !o.Cert.NotAfter.After(engine.VerifiedTime(call.Tx, call.Now)):
		case isCompromise(reason) || !hasSigned(o.Cert, o.Cert):
			others = append(others, o)
		case slices.Contains(all, o):
			return nil, nil
		}
	}
	return others, nil
}

func revokeOne(call *engine.Call, i *Issuer, reason int) error {
	for _, b := range append([][]byte{i.Certificate}, i.Previous...) {
		cert, err := x509.ParseCertificate(b)
		if err != nil {
			return corrupt(err)
		}
		if i.ParentCaId != "" {
			if _, err := addRevocation(call, Revocation{CA: i.ParentCaId, Serial: Serial(cert.SerialNumber), NotAfter: cert.NotAfter, Reason: reason}); err != nil {
				return err
			}
		}
	}
	if i.RevokedAt != 0 || i.Id == "" { // a tombstone has no record
		return nil
	}
	c, err := editCatalog(call)
	if err != nil {
		return err
	}
	if err := changeIssuer(call, i.Id, func(r *conclavev1.PKIIssuerRecord) { r.RevokedAt = call.Now.Unix() }); err != nil {
		return err
	}
	return c.save(call)
}

func revokeRoutes() []engine.Route {
	return []engine.Route{
		without(engine.Handle(engine.Write, "revoke", "revoke a certificate", revokeCertificate).InVault(missingIsInvalid).
			Affecting(impact.Change).WithAccess(impact.Withdraws), "private_key"),
		engine.Handle(engine.Write, "revoke-with-key", "revoke a certificate whose private key the caller has", revokeCertificate).InVault(missingIsInvalid).
			Affecting(impact.Change).WithAccess(impact.Withdraws),
		without(engine.Handle(engine.Write, issuerPattern+"/revoke", "revoke an issuer", revokeIssuer).InVault(missingIsInvalid).
			Affecting(impact.Configure).WithAccess(impact.Withdraws),
			"serial_number", "certificate", "private_key"),
	}
}

func reasonName(code int) string {
	for name, c := range reasons {
		if c == code && name != "" {
			return name
		}
	}
	return "unspecified"
}

func parseReason(name string) (int, error) {
	reason, ok := reasons[name]
	if !ok {
		return 0, invalid("reason must be unspecified, key_compromise, ca_compromise, affiliation_changed, superseded, cessation_of_operation or privilege_withdrawn")
	}
	return reason, nil
}

// certificateToRevoke returns the certificate that a request names, and its CA.
func certificateToRevoke(call *engine.Call, in *conclavev1.PKIRevokeRequest) (*x509.Certificate, string, error) {
	if (in.SerialNumber == "") == (in.Certificate == "") {
		return nil, "", invalid("specify either serial_number or certificate")
	}
	if in.SerialNumber != "" {
		c, err := findCertificate(call.Tx, in.SerialNumber)
		if fault.Is(err, fault.NotFound) {
			err = fault.New(fault.NotFound, "certificate with serial %s not found; if it is not stored, send it in the field certificate", c.serial)
		}
		return c.cert, c.GetCaId(), err
	}
	cert, err := firstCertificate("certificate", in.Certificate)
	if err != nil {
		return nil, "", err
	}
	issuer, err := IssuerOf(call, cert)
	if err != nil {
		return nil, "", err
	}
	if issuer != nil {
		return cert, issuer.CA, nil
	}
	ca, err := deletedSigner(call, cert)
	if ca == "" {
		return nil, "", cmp.Or(err, invalid("no issuer of this mount has signed the certificate"))
	}
	return cert, ca, nil
}

func revokeCertificate(ctx context.Context, call *engine.Call, in *conclavev1.PKIRevokeRequest) (*conclavev1.PKIRevocation, error) {
	reason, err := parseReason(in.Reason)
	if err != nil {
		return nil, err
	}
	cert, ca, err := certificateToRevoke(call, in)
	if err != nil {
		return nil, err
	}
	if call.Route.Pattern == "revoke-with-key" {
		b, err := computeBundle(ctx, call, "private_key", in.PrivateKey)
		if err != nil {
			return nil, err
		}
		if len(b.keys) != 1 || !bytes.Equal(fingerprint(b.keys[0].Public()), fingerprint(cert.PublicKey)) {
			return nil, invalid("provided private key does not match certificate's public key")
		}
	}
	r := Revocation{CA: ca, Serial: Serial(cert.SerialNumber), NotAfter: cert.NotAfter, Reason: reason}
	if issuer, err := issuerWithSerial(call, ca, r.Serial); err != nil || issuer != nil { // that takes another permission
		return nil, cmp.Or(err, invalid("the certificate is an issuer of this mount; revoke it at issuer/REF/revoke"))
	}
	noteCompromised(call, cert, reason)
	if _, revoked, err := LookupRevocation(call.Tx, ca, r.Serial); err == nil && !revoked && engine.VerifiedTime(call.Tx, call.Now).After(cert.NotAfter) {
		call.Warn("the certificate has expired, so it is not added to the CRL")
		return &conclavev1.PKIRevocation{State: "expired"}, nil
	}
	if r, err = addRevocation(call, r); err != nil {
		return nil, err
	}
	if err := compromiseDeleted(call, cert, reason); err != nil {
		return nil, err
	}
	return &conclavev1.PKIRevocation{RevocationTime: r.At.Unix(), RevocationTimeRfc3339: rfc3339(r.At), State: "revoked"}, warnIfUnlisted(call, ca)
}

// warnIfUnlisted tells the caller when no CRL shows the revocations of a CA.
func warnIfUnlisted(call *engine.Call, ca string) error {
	signer, err := signerFor(call, ca, usageCRL)
	if err != nil {
		return err
	}
	config, err := crlConfig.get(call)
	switch {
	case signer == nil:
		call.Warn("no issuer of this mount can sign the CRL that would list the certificate; revoke it at its CA too")
	case config.Disable:
		call.Warn("CRLs are disabled at config/crl, so no CRL lists the certificate")
	}
	return err
}

func revokeIssuer(_ context.Context, call *engine.Call, in *conclavev1.PKIRevokeRequest) (*conclavev1.PKIIssuer, error) {
	reason, err := parseReason(in.Reason)
	if err != nil {
		return nil, err
	}
	i, err := LoadIssuer(call, call.Path)
	if err != nil {
		return nil, err
	}
	if err := RevokeIssuer(call, i, reason); err != nil {
		return nil, err
	}
	if err := warnIfIssuerUnlisted(call, i, reason); err != nil {
		return nil, err
	}
	if other, _ := signerFor(call, i.CA, usageIssue); other != nil {
		call.Warn("the issuer %s has the same subject and key, and is not revoked", other.label())
	}
	if current, err := LoadIssuer(call, defaultRef); err == nil && current.Id == i.Id {
		call.Warn("the revoked issuer is the default; select another at config/issuers")
	}
	h, err := loadHierarchy(call)
	if err != nil {
		return nil, err
	}
	isRevoked := func(n *node) bool { // the hierarchy can lack the changes of this request
		if n.in == h.self && !n.deleted && n.identity == i.identity {
			current, err := loadIssuer(call, n.Id)
			return err == nil && current.RevokedAt != 0
		}
		return i.has(n.Cert)
	}
	for _, o := range h.self.nodes {
		if s, _ := h.caStatus(o, isRevoked); s.State == StateRevoked && s.cause.identity == i.identity && o.identity != i.identity && o.can(usageIssue) {
			call.Warn("the issuer %s is below the revoked issuer, so it also stops issuing", o.label())
		}
	}
	return describeIssuer(call, i.Id)
}

// leaseEnd is the kind of intent that ends the lease of a certificate. Its subject is the serial.
const leaseEnd = "revoke"

// noEffect changes nothing outside the cluster: revokeLeased does the work.
func noEffect(*engine.Call, []byte) (func(context.Context, engine.Fence) error, error) {
	return func(context.Context, engine.Fence) error { return nil }, nil
}

func revokeLeased(call *engine.Call, in *engine.Intent, _ bool) error {
	r, ok, err := call.Tx.Get(certPrefix + in.Subject)
	if err != nil || !ok || r.Index.Expires <= engine.VerifiedTime(call.Tx, call.Now).Unix() {
		return err
	}
	_, err = RevokeSerial(call, in.Subject, 0)
	return err
}
