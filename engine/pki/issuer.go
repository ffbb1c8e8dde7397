package pki

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The usages of an issuer.
const (
	usageRead  = "read-only"
	usageIssue = "issuing-certificates"
	usageCRL   = "crl-signing"
	usageOCSP  = "ocsp-signing"
)

// Issuer is a CA certificate of the mount. Requests share it, so it must not be modified.
type Issuer struct {
	*conclavev1.PKIIssuerRecord
	Cert *x509.Certificate
	// CA is the CAID of the certificate.
	CA               string
	identity, serial string
	// imported is nil without the field Crl.
	imported *importedList
	// PEM is the certificate, and ChainPEM includes it. They have no final newlines.
	PEM      string
	ChainPEM []string
	chain    []*x509.Certificate
	// path leads from the issuer toward a root. Its constraints apply to new certificates.
	path []*x509.Certificate
}

// CAID names a CA in stored records and audit logs. To compare CAs, use identityOf.
func CAID(cert *x509.Certificate) string {
	sum := sha256.Sum256(slices.Concat(cert.RawSubject, cert.RawSubjectPublicKeyInfo))
	return hex.EncodeToString(sum[:16])
}

func parseIssuer(r *engine.Record) (i *Issuer, err error) {
	i = &Issuer{PKIIssuerRecord: new(conclavev1.PKIIssuerRecord)}
	if err := proto.Unmarshal(r.Value, i.PKIIssuerRecord); err != nil {
		return nil, corrupt(err)
	}
	for _, b := range append([][]byte{i.Certificate}, i.Chain...) {
		cert, err := x509.ParseCertificate(b)
		if err != nil {
			return nil, corrupt(err)
		}
		i.chain = append(i.chain, cert)
	}
	i.Cert, i.CA, i.path = i.chain[0], CAID(i.chain[0]), slices.Clone(i.chain[:1])
	for _, cert := range i.chain[1:] {
		if last := i.path[len(i.path)-1]; !selfIssued(last) && mayHaveSigned(cert, last) {
			i.path = append(i.path, cert)
		}
	}
	// OpenSSL stops at a root that it does not trust, even if its cross-signed certificate follows.
	// The record keeps the root first, because path, also on older nodes, depends on that order.
	if len(i.Settings.GetManualChain()) == 0 {
		slices.SortStableFunc(i.chain[1:], func(a, b *x509.Certificate) int { return before(!selfIssued(a), !selfIssued(b)) })
	}
	i.PEM = toPEM(certificateBlock, i.Certificate)
	for _, cert := range i.chain {
		i.ChainPEM = append(i.ChainPEM, toPEM(certificateBlock, cert.Raw))
	}
	if i.identity, i.serial = identityOf(i.Cert), Serial(i.Cert.SerialNumber); i.Crl != nil {
		i.imported, err = loadImported(i.Crl)
	}
	return i, err
}

func loadIssuer(call *engine.Call, id string) (*Issuer, error) {
	i, ok, err := engine.Parsed(call, issuerPrefix+id, parseIssuer)
	if err == nil && !ok {
		err = fault.New(fault.Internal, "the record of an issuer is missing")
	}
	return i, err
}

// LoadIssuer returns the issuer with a name or ID, or the default issuer for "default" and "".
func LoadIssuer(call *engine.Call, ref string) (*Issuer, error) {
	c, err := readCatalog(call)
	if err != nil {
		return nil, err
	}
	e, err := c.issuer(ref)
	if err != nil {
		return nil, err
	}
	return loadIssuer(call, e.Id)
}

// Issuers returns all issuers, oldest first.
func Issuers(call *engine.Call) ([]*Issuer, error) {
	c, err := readCatalog(call)
	if err != nil {
		return nil, err
	}
	return c.load(call)
}

func (c catalog) load(call *engine.Call) (all []*Issuer, err error) {
	for _, e := range c.Issuers {
		i, err := loadIssuer(call, e.Id)
		if err != nil {
			return nil, err
		}
		all = append(all, i)
	}
	return all, nil
}

// IssuerOf returns an issuer whose key signed a certificate, or nil.
func IssuerOf(call *engine.Call, cert *x509.Certificate) (*Issuer, error) {
	all, err := Issuers(call)
	return signerOf(all, cert), err
}

// signerOf prefers the exact encoding of the name, whose CAID older nodes look up.
func signerOf(issuers []*Issuer, cert *x509.Certificate) (found *Issuer) {
	for _, i := range issuers {
		if !hasSigned(i.Cert, cert) {
			continue
		}
		if found = i; bytes.Equal(i.Cert.RawSubject, cert.RawIssuer) {
			break
		}
	}
	return found
}

func hasSigned(parent, child *x509.Certificate) bool {
	return mayHaveSigned(parent, child) && parent.CheckSignature(child.SignatureAlgorithm, child.RawTBSCertificate, child.Signature) == nil
}

// mayHaveSigned compares names and key identifiers, which is much cheaper than a signature.
func mayHaveSigned(parent, child *x509.Certificate) bool {
	return sameKeyID(parent, child) && sameName(parent.RawSubject, child.RawIssuer)
}

func sameKeyID(parent, child *x509.Certificate) bool {
	return len(parent.SubjectKeyId) == 0 || len(child.AuthorityKeyId) == 0 || bytes.Equal(parent.SubjectKeyId, child.AuthorityKeyId)
}

func selfIssued(cert *x509.Certificate) bool { return mayHaveSigned(cert, cert) }

// edit returns a private copy of the record, for storeIssuer.
func (i *Issuer) edit() *conclavev1.PKIIssuerRecord { return proto.CloneOf(i.PKIIssuerRecord) }

func storeIssuer(tx engine.Tx, record *conclavev1.PKIIssuerRecord, cert *x509.Certificate) error {
	return engine.StoreUntil(tx, issuerPrefix+record.Id, record, cert.NotAfter.Unix())
}

// changeIssuer must be followed by catalog.save.
func changeIssuer(call *engine.Call, id string, change func(*conclavev1.PKIIssuerRecord)) error {
	i, err := loadIssuer(call, id)
	if err != nil {
		return err
	}
	record := i.edit()
	change(record)
	return storeIssuer(call.Tx, record, i.Cert)
}

// has reports whether a certificate is the issuer's, or was before a renewal.
func (i *Issuer) has(cert *x509.Certificate) bool {
	return i.Cert.Equal(cert) || slices.ContainsFunc(i.Previous, func(b []byte) bool { return bytes.Equal(b, cert.Raw) })
}

// label names the issuer in messages.
func (i *Issuer) label() string {
	if i.Name != "" {
		return i.Name
	}
	return i.Id
}

func possibleUsages(cert *x509.Certificate) []string {
	if cert.KeyUsage != 0 && cert.KeyUsage&x509.KeyUsageCRLSign == 0 {
		return []string{usageIssue, usageOCSP, usageRead}
	}
	return []string{usageCRL, usageIssue, usageOCSP, usageRead}
}

// can reports whether the issuer has a usage and the key for it.
func (i *Issuer) can(usage string) bool {
	return i.KeyId != "" && slices.Contains(i.Settings.GetUsage(), usage) && (usage != usageIssue || i.RevokedAt == 0 && !i.Retired)
}

func (i *Issuer) signer(call *engine.Call, usage string) (crypto.Signer, error) {
	switch {
	case i.can(usage):
		return loadKey(call, i.KeyId)
	case i.KeyId == "":
		return nil, invalid("the issuer %s cannot sign, because this mount does not have its key", i.label())
	case i.RevokedAt != 0 && usage == usageIssue:
		return nil, invalid("the issuer %s is revoked; select another issuer", i.label())
	case i.Retired && usage == usageIssue:
		return nil, invalid("the issuer %s is retired; select another issuer", i.label())
	}
	return nil, invalid("the issuer %s does not have the usage %s", i.label(), usage)
}

// revocationAlgorithm is the algorithm of CRLs and OCSP responses.
func (i *Issuer) revocationAlgorithm() algorithm {
	usual := algorithmFor(i.Cert.PublicKey, 0, false)
	if a, ok := algorithmNamed(i.Settings.GetRevocationSignatureAlgorithm()); ok && a.keyType == usual.keyType {
		return a
	}
	return usual
}
