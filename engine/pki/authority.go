package pki

import (
	"bytes"
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// authority serves orders, the replay of lost revocations, auth methods and the pki rotator.
var authority = &engine.Authority{
	Kind: engine.KindCertificate, IssuerIDs: issuerIDs, Replay: replayRevocation, ParseLists: parsePublished, Republish: RenewCRLs,
	X509: &engine.X509Authority{Status: certificateStatus, StatusByID: statusByID, Revoke: revokeSigned, Renew: renewKeyPair, Satisfying: satisfyingRoles, Dependents: countDependents, Adopt: adopt},
}

var drill = engine.Drill{List: "crl", Issue: []engine.DrillRequest{
	{Path: "root/generate/internal", Body: `{"common_name": "Drill CA", "key_type": "ec", "ttl": "2h"}`},
	{Path: "roles/canary", Body: `{"allowed_domains": ["drill.invalid"], "allow_bare_domains": true, "key_type": "ec", "ttl": "1h"}`},
	{Path: "issue/canary", Body: `{"common_name": "drill.invalid"}`},
}}

func issuerIDs(call *engine.Call, ref string) ([]string, error) {
	h, named, err := loadNode(call, ref)
	if err != nil {
		return nil, err
	}
	ids := []string{named.Id}
	for _, n := range h.self.nodes {
		if named.ofCA(n) {
			ids = appendNew(ids, n.Id)
		}
	}
	return ids, nil
}

func replayRevocation(call *engine.Call, r engine.Revocation) (added bool, err error) {
	serial, err := ParseSerial(r.Serial)
	if err != nil {
		return false, err
	}
	if _, revoked, err := LookupRevocation(call.Tx, r.Issuer, serial); revoked || err != nil {
		return false, err
	}
	all, err := Issuers(call)
	if err != nil {
		return false, err
	}
	deleted, err := deletedSigners(call)
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(append(all, deleted...), func(i *Issuer) bool { return i.CA == r.Issuer || i.ParentCaId == r.Issuer }) {
		return false, fault.New(fault.NotFound, "the mount does not have the issuer")
	}
	if !slices.Contains(slices.Collect(maps.Values(reasons)), r.Reason) {
		r.Reason = 0
	}
	_, err = Revoke(call, Revocation{CA: r.Issuer, Serial: serial, NotAfter: r.Expires, Reason: r.Reason})
	return true, err
}

// crlsIn returns the lists in a DER file or a PEM bundle.
func crlsIn(file []byte) (all [][]byte) {
	if !bytes.Contains(file, []byte("-----BEGIN ")) {
		return [][]byte{file}
	}
	blocks, err := pemtext.Blocks(file)
	for _, block := range blocks {
		if block.Type == crlBlock {
			all = append(all, block.Bytes)
		}
	}
	if err != nil || len(all) == 0 {
		return [][]byte{nil} // a damaged block must not be skipped
	}
	return all
}

func parsePublished(call *engine.Call, files [][]byte) (*engine.PublishedLists, error) {
	issuers, err := Issuers(call)
	if err != nil {
		return nil, err
	}
	out, covered := new(engine.PublishedLists), map[string]bool{}
	for n, file := range files {
		for _, b := range crlsIn(file) {
			list, err := x509.ParseRevocationList(b)
			if err != nil {
				return nil, invalid("list %d is not a CRL in DER or PEM format", n+1)
			}
			i := signerOfCRL(issuers, list)
			if i == nil {
				return nil, invalid("no issuer of this mount has signed list %d", n+1)
			}
			if covered[i.identity] = true; out.Generated.IsZero() || list.ThisUpdate.Before(out.Generated) {
				out.Generated = list.ThisUpdate
			}
			for _, e := range list.RevokedCertificateEntries {
				// A CRL has no expirations, so an entry that was lost stays listed permanently.
				out.Revocations = append(out.Revocations, engine.Revocation{Issuer: i.CA, Serial: Serial(e.SerialNumber), Reason: e.ReasonCode})
			}
		}
	}
	for _, i := range issuers {
		if i.can(usageCRL) && !covered[i.identity] && i.Cert.NotAfter.After(call.Now) {
			covered[i.identity], out.Uncovered = true, append(out.Uncovered, i.label())
		}
	}
	return out, nil
}

// ownSigner returns a CAID if the mount has or had the key that has signed a certificate.
func ownSigner(call *engine.Call, c *x509.Certificate) (string, error) {
	switch i, err := IssuerOf(call, c); {
	case err != nil:
		return "", err
	case i != nil && i.KeyId != "":
		return i.CA, nil
	}
	return deletedSigner(call, c)
}

func certificateStatus(call *engine.Call, c *x509.Certificate) (signed, revoked bool, err error) {
	issuers, err := Issuers(call)
	if err != nil {
		return false, false, err
	}
	deleted, err := deletedSigners(call)
	if err != nil {
		return false, false, err
	}
	if slices.ContainsFunc(append(issuers, deleted...), func(i *Issuer) bool { return i.KeyId != "" && i.RevokedAt != 0 && i.has(c) }) { // also if its parent is elsewhere
		return true, true, nil
	}
	ca, err := ownSigner(call, c)
	if err != nil {
		return false, false, err
	}
	if ca == "" {
		revoked, err = hasOrphanedRevocation(call, c)
		return revoked, revoked, err
	}
	_, revoked, err = findRevocation(call, ca, Serial(c.SerialNumber))
	return true, revoked, err
}

// statusByID counts a CA as revoked if all of its certificates in the mount are.
func statusByID(call *engine.Call, id engine.CertificateID) (revoked, ownsID bool, err error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return false, false, err
	}
	for _, n := range slices.Concat(h.self.nodes, h.self.tombstones) {
		if n.KeyId == "" || !bytes.Equal(n.Cert.SubjectKeyId, id.KeyID) {
			continue
		}
		ownsID = bytes.Equal(subjectKeyID(n.Cert.PublicKey), id.KeyID)
		if id.Serial != nil {
			if _, revoked, err = h.revocation(h.self, n.CA, Serial(id.Serial)); revoked || err != nil {
				return revoked, ownsID, err
			}
			continue
		}
		if at, err := h.revokedAt(n); at == 0 || err != nil {
			return false, false, err
		}
		revoked = true
	}
	return revoked, ownsID, nil
}

func revokeSigned(call *engine.Call, c *x509.Certificate) (bool, error) {
	ca, err := ownSigner(call, c)
	if ca == "" || c.IsCA {
		return false, err
	}
	noteCompromised(call, c, reasonKeyCompromise)
	_, err = addRevocation(call, Revocation{CA: ca, Serial: Serial(c.SerialNumber), NotAfter: c.NotAfter, Reason: reasonKeyCompromise})
	return true, err
}

// fixedHolder is the identity of a job. It fills no template.
type fixedHolder engine.Holder

func (h fixedHolder) Holder() engine.Holder       { return engine.Holder(h) }
func (fixedHolder) Value(engine.Reference) string { return "" }

func renewKeyPair(ctx context.Context, call *engine.Call, name string, earlier *x509.Certificate, holder engine.Holder) (*engine.KeyPair, error) {
	if earlier.IsCA && len(earlier.DNSNames)+len(earlier.IPAddresses) == 0 { // OpenSSL marks self-signed server certificates as CAs
		return nil, invalid("the secret is a CA certificate, which a role cannot issue")
	}
	role, err := LoadRole(call, name)
	if err != nil {
		return nil, err
	}
	spec := keySpec{role.KeyType, role.KeyBits}
	if role.KeyType == keyAny {
		if spec.kind, spec.bits, err = describeKey(earlier.PublicKey); err != nil {
			spec = keySpec{kind: keyEC}
		}
		if spec, err = newKeySpec(spec.kind, spec.bits); err != nil {
			return nil, err
		}
	}
	n := Names{CommonName: earlier.Subject.CommonName, DNS: earlier.DNSNames, Emails: earlier.EmailAddresses, IPs: earlier.IPAddresses, URIs: earlier.URIs}
	switch {
	case n.CommonName == "" && role.GetRequireCn() && len(n.DNS) > 0:
		n.CommonName = n.DNS[0]
	case n.sans() == 0 && isHostname(n.CommonName): // clients ignore a common name
		n.DNS = []string{n.CommonName}
	}
	call.Identity = fixedHolder(holder)
	d, err := role.draft(call, Request{Names: n, Store: true})
	if err != nil {
		return nil, err
	}
	key, err := spec.generate(ctx, call)
	if err != nil {
		return nil, err
	}
	issued, err := role.sign(call, d, key.Public())
	if err != nil {
		return nil, err
	}
	b := issued.bundle("pem", true)
	private, err := encodeKey(key, "pem", "pkcs8")
	return &engine.KeyPair{Certificate: b.Certificate, Chain: strings.Join(b.CaChain, "\n"), PrivateKey: private}, err
}
