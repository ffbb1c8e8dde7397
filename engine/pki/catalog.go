package pki

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/x509"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	defaultRef = "default"
	// maxEntries limits the issuers and the keys of a mount, so that one transaction can rebuild
	// all chains.
	maxEntries = 256
)

type entry = conclavev1.PKICatalogEntry

// catalog indexes the issuers and keys. A scan is not guarded, so every request finds them here.
type catalog struct{ *conclavev1.PKICatalog }

// readCatalog returns a catalog that must not be modified.
func readCatalog(call *engine.Call) (catalog, error) {
	c, _, err := cached(call, catalogPath, new(conclavev1.PKICatalog))
	return catalog{c}, err
}

// editCatalog returns a private copy, for save.
func editCatalog(call *engine.Call) (catalog, error) {
	c, _, err := engine.Load(call.Tx, catalogPath, new(conclavev1.PKICatalog))
	if err == nil { // what save needs must be readable before anything changes
		_, err = catalog{c}.load(call)
	}
	if err == nil {
		_, err = loadPeriod(call.Tx)
	}
	return catalog{c}, err
}

// save stores the catalog after a change of issuers or keys, and updates all that derives from
// them.
func (c catalog) save(call *engine.Call) error {
	if err := c.link(call); err != nil {
		return err
	}
	if err := engine.Store(call.Tx, catalogPath, c.PKICatalog); err != nil {
		return err
	}
	planNotice(call)
	return RenewCRLs(call)
}

func find(entries []*entry, match func(*entry) bool) *entry {
	if i := slices.IndexFunc(entries, match); i >= 0 {
		return entries[i]
	}
	return nil
}

func resolve(kind string, entries []*entry, ref, defaultID string) (*entry, error) {
	if ref == "" || ref == defaultRef {
		if ref = defaultID; ref == "" {
			return nil, fault.New(fault.NotFound, "no default %s currently configured; generate or import one, or select one at config/%ss", kind, kind)
		}
	}
	if e := find(entries, func(e *entry) bool { return e.Id == ref || e.Name == ref }); e != nil {
		return e, nil
	}
	return nil, fault.New(fault.NotFound, "unable to find PKI %s for reference: %.128q", kind, ref)
}

func (c catalog) issuer(ref string) (*entry, error) {
	return resolve("issuer", c.Issuers, ref, c.DefaultIssuer)
}

func (c catalog) key(ref string) (*entry, error) { return resolve("key", c.Keys, ref, c.DefaultKey) }

func (c catalog) keyFor(fingerprint []byte) *entry {
	return find(c.Keys, func(e *entry) bool { return bytes.Equal(e.Fingerprint, fingerprint) })
}

// rename gives an entry a name that no other entry has as its name or ID.
func rename(kind string, entries []*entry, e *entry, name string) error {
	if name != "" {
		if err := engine.CheckItemName(name); err != nil {
			return err
		}
		if name == defaultRef {
			return invalid(`%s_name cannot be "default", which is reserved`, kind)
		}
		if find(entries, func(o *entry) bool { return o != e && (o.Name == name || o.Id == name) }) != nil {
			return invalid("%s name already in use: %s", kind, name)
		}
	}
	e.Name = name
	return nil
}

func newEntry(id, kind string, entries []*entry, name string, public crypto.PublicKey) (*entry, error) {
	if len(entries) >= maxEntries {
		return nil, invalid("a mount can have at most %d %ss; delete unused ones", maxEntries, kind)
	}
	e := &entry{Id: id, Fingerprint: fingerprint(public)}
	return e, rename(kind, entries, e, name)
}

// addKey stores a key, unless the mount has it.
func (c catalog) addKey(call *engine.Call, key crypto.Signer, name string) (e *entry, existed bool, err error) {
	return c.addKeyAs(call, key, newID(call), name)
}

func (c catalog) addKeyAs(call *engine.Call, key crypto.Signer, id, name string) (e *entry, existed bool, err error) {
	if e := c.keyFor(fingerprint(key.Public())); e != nil {
		return e, true, nil
	}
	if e, err = newEntry(id, "key", c.Keys, name, key.Public()); err != nil {
		return nil, false, err
	}
	b, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, false, fault.Wrap(err, fault.Internal, "cannot encode the private key")
	}
	c.Keys, c.DefaultKey = append(c.Keys, e), cmp.Or(c.DefaultKey, e.Id)
	return e, false, engine.Store(call.Tx, keyPrefix+e.Id, &conclavev1.PKIKeyRecord{PrivateKey: b})
}

// addIssuer stores a CA certificate, unless the mount has it.
func (c catalog) addIssuer(call *engine.Call, cert *x509.Certificate, id, name string) (e *entry, existed bool, err error) {
	ca, serial := CAID(cert), Serial(cert.SerialNumber)
	for _, e := range c.Issuers {
		if e.CaId != ca || !slices.Contains(e.Serials, serial) {
			continue
		}
		other, err := loadIssuer(call, e.Id)
		if err != nil || other.has(cert) {
			return e, true, err
		}
	}
	if e, err = newEntry(id, "issuer", c.Issuers, name, cert.PublicKey); err != nil {
		return nil, false, err
	}
	e.CaId, e.Serials = ca, []string{serial}
	c.Issuers = append(c.Issuers, e)
	record := &conclavev1.PKIIssuerRecord{Id: e.Id, Certificate: cert.Raw, Settings: &conclavev1.PKIIssuerSettings{Usage: possibleUsages(cert)}}
	if a, ok := algorithmNamed(cert.SignatureAlgorithm.String()); ok && a.pss && cert.PublicKeyAlgorithm == x509.RSA {
		record.Settings.RevocationSignatureAlgorithm = a.name
	}
	h, err := loadHierarchy(call)
	if err != nil {
		return nil, false, err
	}
	n := h.newNode(h.self, &Issuer{PKIIssuerRecord: record, Cert: cert, CA: ca, identity: identityOf(cert), serial: serial})
	if record.RevokedAt, err = h.revokedAt(n); err != nil {
		return nil, false, err
	}
	if record.Retired = h.isRetired(n); record.Retired && c.keyFor(e.Fingerprint) != nil {
		call.Warn("the CA %s is retired, so it cannot issue", shown(cert.Subject.CommonName))
	}
	h.warnIfEnded(n)
	return e, false, storeIssuer(call.Tx, record, cert)
}

// offerDefault makes a new issuer the default, if the mount has none or follows the latest.
func (c catalog) offerDefault(call *engine.Call, e *entry) {
	if i, err := loadIssuer(call, e.Id); err == nil && i.Retired {
		return
	}
	if c.keyFor(e.Fingerprint) != nil && (c.DefaultIssuer == "" || c.DefaultFollowsLatestIssuer) {
		c.DefaultIssuer = e.Id
	}
}

// removeIssuers keeps the revocations of their CAs, and leaves tombstones.
func (c catalog) removeIssuers(call *engine.Call, entries ...*entry) error {
	h, err := loadHierarchy(call)
	if err != nil {
		return err
	}
	if c.dropExpiredTombstones(h); c.DeletedCas == nil {
		c.DeletedCas = map[string]string{}
	}
	for _, e := range entries {
		i, err := loadIssuer(call, e.Id)
		if err != nil {
			return err
		}
		if _, err := c.addTombstone(h, h.node(i)); err != nil {
			return err
		}
		c.DeletedCas[i.CA] = i.identity
	}
	for _, e := range entries {
		if c.DefaultIssuer == e.Id {
			c.DefaultIssuer = ""
		}
		call.Tx.Delete(issuerPrefix + e.Id)
		call.Tx.Delete(headPrefix + e.CaId)
	}
	c.Issuers = slices.DeleteFunc(slices.Clone(c.Issuers), func(e *entry) bool { return slices.Contains(entries, e) })
	return nil
}

func (c catalog) removeKey(call *engine.Call, id string) {
	if c.DefaultKey == id {
		c.DefaultKey = ""
	}
	c.Keys = slices.DeleteFunc(c.Keys, func(e *entry) bool { return e.Id == id })
	call.Tx.Delete(keyPrefix + id)
	call.Tx.Shred()
}
