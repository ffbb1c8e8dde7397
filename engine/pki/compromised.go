package pki

import (
	"crypto"
	"crypto/x509"
	"encoding/hex"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// keepCompromised is how long a compromised key stays known after its certificate expires.
const keepCompromised = 365 * day

var errCompromisedKey = invalid("a certificate with this key was revoked for key compromise; generate a new key")

func compromisedPath(public crypto.PublicKey) string {
	return compromisedPrefix + hex.EncodeToString(fingerprint(public)[:16])
}

// noteCompromised remembers the key of a certificate that is revoked for key compromise.
func noteCompromised(call *engine.Call, cert *x509.Certificate, reason int) {
	if reason != reasonKeyCompromise {
		return
	}
	end := cert.NotAfter
	if end.Before(call.Now) {
		end = call.Now
	}
	call.Tx.Put(compromisedPath(cert.PublicKey), &engine.Record{Index: engine.Index{}.DeletedAt(end.Add(keepCompromised))})
}

// checkNotCompromised returns errCompromisedKey if the key must not be certified.
func checkNotCompromised(call *engine.Call, public crypto.PublicKey) error {
	path := compromisedPath(public)
	_, noted, err := call.Tx.Get(path)
	if err != nil {
		return err
	}
	// Later revocations are noted, so they need not rebuild this.
	revoked, err := engine.Derived(call, catalogPath, func() (keySet, error) { return revokedKeys(call) })
	if noted || revoked[path] {
		return errCompromisedKey
	}
	return err
}

// keySet has the compromisedPath of each key.
type keySet map[string]bool

// revokedKeys finds compromised keys by the stored revocations. Release 0.3.0 has noted no keys,
// and releases up to 0.7.0 none of an imported issuer.
func revokedKeys(call *engine.Call) (keySet, error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return nil, err
	}
	keys, unguarded := keySet{}, h.self.Read(call).Tx
	for path, x := range unguarded.Scan(revokedPrefix, "") {
		serial, ca, _ := strings.Cut(path[len(revokedPrefix):], "/")
		if revocationOf(ca, serial, x).Reason != reasonKeyCompromise {
			continue
		}
		if c, err := findCertificate(unguarded, serial); err == nil && c.CaId == ca { // it may be unstored or damaged
			keys[compromisedPath(c.cert.PublicKey)] = true
		}
		for _, n := range h.bySerial[serial] {
			if n.in == h.self && n.ParentCaId == ca {
				keys[compromisedPath(n.Cert.PublicKey)] = true
			}
		}
	}
	return keys, nil
}
