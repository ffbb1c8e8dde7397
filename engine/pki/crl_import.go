package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"maps"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// maxImported is how many revocations fit into the transaction of an import.
	maxImported = 1000
	// The reason codes of entries that are not permanent.
	reasonHold, reasonRemove = 6, 8
)

// importedList is the CRL of a CA whose key is elsewhere, such as an offline root.
type importedList struct {
	*crl
	*x509.RevocationList
	entries map[string]Revocation
}

// loadImported omits certificates on hold. Any mount can import a CRL, and an outdated one must not
// revoke a certificate that was released since.
func loadImported(der []byte) (*importedList, error) {
	list, err := x509.ParseRevocationList(der)
	if err != nil {
		return nil, corrupt(err)
	}
	out := &importedList{newCRL(der), list, map[string]Revocation{}}
	for _, e := range list.RevokedCertificateEntries {
		if r := revocationIn(e); e.ReasonCode != reasonHold && e.ReasonCode != reasonRemove {
			out.entries[r.Serial] = r
		}
	}
	return out, nil
}

// revocationIn has no expiration, because a CRL states none.
func revocationIn(e x509.RevocationListEntry) Revocation {
	r := Revocation{Serial: Serial(e.SerialNumber), At: e.RevocationTime}
	if slices.Contains(slices.Collect(maps.Values(reasons)), e.ReasonCode) {
		r.Reason = e.ReasonCode
	}
	return r
}

func isOlder(a, b *x509.RevocationList) bool {
	if a.Number != nil && b.Number != nil && a.Number.Cmp(b.Number) != 0 {
		return a.Number.Cmp(b.Number) < 0
	}
	return a.ThisUpdate.Before(b.ThisUpdate)
}

// importedCRL returns the newest in any mount, even of a deleted issuer, or nil. Each was verified
// when it was imported.
func (g *graph) importedCRL(ca string) *importedList { return newestCRL(g.history[ca]) }

func newestCRL(nodes []*node) (newest *importedList) {
	for _, n := range nodes {
		if list := n.imported; list != nil && (newest == nil || isOlder(newest.RevocationList, list.RevocationList)) {
			newest = list
		}
	}
	return newest
}

func signerOfCRL(issuers []*Issuer, list *x509.RevocationList) *Issuer {
	for _, i := range issuers {
		if sameName(i.Cert.RawSubject, list.RawIssuer) && i.Cert.CheckSignature(list.SignatureAlgorithm, list.RawTBSRevocationList, list.Signature) == nil {
			return i
		}
	}
	return nil
}

// importCRLs follows the import of the rest of a bundle. An unusable CRL is an error only if the
// bundle has nothing else, because earlier releases ignored all CRLs.
func importCRLs(call *engine.Call, b bundle) error {
	room := maxImported
	for n, der := range b.crls {
		switch err := importCRL(call, der, &room); {
		case err == nil:
		case !fault.Is(err, fault.Invalid):
			return err
		case len(b.certs)+len(b.keys) == 0:
			return invalid("CRL %d cannot be imported: %s", n+1, fault.From(err).Msg)
		default:
			call.Warn("CRL %d was not imported: %s", n+1, fault.From(err).Msg)
		}
	}
	return nil
}

func importCRL(call *engine.Call, der []byte, room *int) error {
	list, err := x509.ParseRevocationList(der)
	if err != nil {
		return invalid("it is not a valid CRL of version 2; with OpenSSL, set crlnumber in the configuration")
	}
	issuers, err := Issuers(call)
	if err != nil {
		return err
	}
	const replay = "run 'conclave operator revocations replay MOUNT --list FILE' to add its entries"
	i, entries := signerOfCRL(issuers, list), list.RevokedCertificateEntries
	switch {
	case i == nil:
		return invalid("no issuer of this mount has signed it; import its CA certificate too")
	case slices.ContainsFunc(entries, func(e x509.RevocationListEntry) bool {
		return e.SerialNumber.Sign() < 0 || e.SerialNumber.BitLen() > 8*maxSerial
	}):
		return invalid("it has a serial number that is negative or longer than %d bytes", maxSerial)
	case slices.ContainsFunc(list.Extensions, func(e pkix.Extension) bool { return e.Critical || e.Id.Equal(oidDeltaCRL) }):
		return invalid("it has a critical extension, so it may be a delta, partial or indirect CRL; %s", replay)
	case i.KeyId == "":
		return keepCRL(call, i, list)
	case len(entries) > *room:
		return invalid("an import takes at most %d revocations; %s", maxImported, replay)
	}
	if *room -= len(entries); hasHolds(list) {
		call.Warn("the certificates that the CRL has on hold are revoked permanently")
	}
	for _, e := range entries {
		r := revocationIn(e)
		if r.CA = i.CA; r.At.After(call.Now) { // it would postdate the mount's CRL
			r.At = call.Now
		}
		if e.ReasonCode == reasonRemove {
			continue
		}
		if _, err := Revoke(call, r); err != nil {
			return err
		}
	}
	return nil
}

func hasExpired(list *x509.RevocationList, now time.Time) bool {
	return !list.NextUpdate.IsZero() && !list.NextUpdate.After(now)
}

func hasHolds(list *x509.RevocationList) bool {
	return slices.ContainsFunc(list.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.ReasonCode == reasonHold })
}

// keepCRL stores a CRL that the mount cannot sign itself, and revokes the issuers that it lists.
func keepCRL(call *engine.Call, i *Issuer, list *x509.RevocationList) error {
	h, err := loadHierarchy(call)
	if err != nil {
		return err
	}
	isNewer := func(o *importedList) bool { return o != nil && isOlder(list, o.RevocationList) }
	switch {
	case isNewer(i.imported), slices.ContainsFunc(h.history[i.identity], func(n *node) bool { return n.in == h.self && isNewer(n.imported) }):
		return invalid("the mount has a newer CRL of the issuer %s", i.label())
	case list.ThisUpdate.After(call.Now.Add(backdate)):
		return invalid("it is not valid before %s; check the clock of the machine that signed it", rfc3339(list.ThisUpdate))
	case isNewer(h.importedCRL(i.identity)):
		call.Warn("another mount has a newer CRL of the issuer %s, which is published instead; import that one here too", i.label())
	case hasExpired(list, call.Now):
		call.Warn("the CRL of the issuer %s has expired, so servers that check it reject all certificates; import a current one", i.label())
	}
	if hasHolds(list) {
		call.Warn("the CRL is published, but Conclave treats the certificates that it has on hold as valid")
	}
	imported, err := loadImported(list.Raw)
	if err != nil {
		return err
	}
	c, err := editCatalog(call)
	if err != nil {
		return err
	}
	if err := changeIssuer(call, i.Id, func(r *conclavev1.PKIIssuerRecord) { r.Crl = list.Raw }); err != nil {
		return err
	}
	if err := c.save(call); err != nil {
		return err
	}
	for _, e := range c.Issuers {
		for _, serial := range e.Serials {
			if r, listed := imported.entries[serial]; listed {
				if _, err := Revoke(call, Revocation{CA: i.CA, Serial: serial, Reason: r.Reason}); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
