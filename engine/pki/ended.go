package pki

import (
	"cmp"
	"crypto/x509"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// A compromise or a retirement ends a CA with all its certificates, even later ones. The catalog
// keeps that beside the tombstones, under endPrefix and the identity. It never expires.
const endPrefix = "ended/"

// caEnd is the zero value for a CA that has not ended.
type caEnd struct {
	compromisedAt int64
	retired       bool
}

func (e caEnd) with(o caEnd) caEnd {
	return caEnd{cmp.Or(e.compromisedAt, o.compromisedAt), e.retired || o.retired}
}

func isCompromise(reason int) bool {
	return reason == reasonKeyCompromise || reason == reasonCACompromise
}

func (c catalog) end(ca string) (caEnd, error) {
	var r conclavev1.PKIIssuerRecord
	if err := proto.Unmarshal(c.DeletedSigners[endPrefix+ca], &r); err != nil {
		return caEnd{}, corrupt(err)
	}
	return caEnd{r.RevokedAt, r.Retired}, nil
}

func (c catalog) addEnd(ca string, e caEnd) (changed bool, err error) {
	earlier, err := c.end(ca)
	if e = earlier.with(e); err != nil || e == earlier {
		return false, err
	}
	if c.DeletedSigners == nil {
		c.DeletedSigners = map[string][]byte{}
	}
	c.DeletedSigners[endPrefix+ca], err = proto.Marshal(&conclavev1.PKIIssuerRecord{RevokedAt: e.compromisedAt, Retired: e.retired})
	return true, err
}

// endOf follows the request's mount, and those that have or had the key.
func (h hierarchy) endOf(ca string) caEnd {
	e := h.self.ends[ca]
	for _, n := range h.history[ca] {
		if n.in == h.self || n.KeyId != "" {
			e = e.with(n.in.ends[ca]).with(caEnd{retired: n.Retired && h.representsCA(n)})
		}
	}
	return e
}

func (h hierarchy) hasEnded(n *node) bool { return h.endOf(n.identity) != caEnd{} }

func storeCompromise(call *engine.Call, ca string) error {
	c, err := editCatalog(call)
	if err != nil {
		return err
	}
	if changed, err := c.addEnd(ca, caEnd{compromisedAt: call.Now.Unix()}); err != nil || !changed {
		return err
	}
	return c.save(call)
}

// compromiseDeleted follows the revocation of a certificate that may be a deleted issuer. It spares
// the remaining issuers of that CA, because revoking them takes another permission.
func compromiseDeleted(call *engine.Call, cert *x509.Certificate, reason int) error {
	if !cert.IsCA || !isCompromise(reason) {
		return nil
	}
	deleted, err := deletedSigners(call)
	if !slices.ContainsFunc(deleted, func(i *Issuer) bool { return i.has(cert) }) {
		return err
	}
	all, err := Issuers(call)
	if err != nil {
		return err
	}
	ca := identityOf(cert)
	for _, i := range all {
		if i.identity == ca && i.RevokedAt == 0 {
			call.Warn("the issuer %s has the same subject and key; revoke it with the same reason at issuer/%[1]s/revoke", i.label())
			return nil
		}
	}
	return storeCompromise(call, ca)
}

// warnIfEnded follows the addition of an issuer. A mount that never had the key cannot stop it, but
// may have the only record of what a disabled mount did.
func (h hierarchy) warnIfEnded(n *node) {
	name := shown(n.Cert.Subject.CommonName)
	if h.endOf(n.identity).compromisedAt != 0 {
		h.call.Warn("the CA %s was revoked as compromised, so this issuer is revoked too; create a CA with a new key", name)
	}
	var paths []string
	for _, m := range h.members {
		if m.ends[n.identity] != (caEnd{}) {
			paths = append(paths, m.Path)
		}
	}
	if len(paths) > 0 && !h.hasEnded(n) {
		h.call.Warn("other mounts (%s) have recorded the CA %s as retired or compromised, and do not issue below it; that has no effect here, so check whether you should use it",
			strings.Join(paths[:min(len(paths), maxReported)], ", "), name)
	}
}
