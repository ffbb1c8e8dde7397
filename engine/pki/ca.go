package pki

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/bits"
	"slices"
	"time"
	"unicode/utf8"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

type caRequest = conclavev1.PKICARequest

const exportedKey = "Returns the key of a CA that the same request generates, if the path ends in `exported`. A stored key is never returned."

func caRoutes() (routes []engine.Route) {
	ofSigning := []string{"csr", "issuer_ref", "use_csr_values", "skid", "enforce_leaf_not_after_behavior"}
	ofCertificate := slices.Concat(ofSigning, []string{
		"ttl", "not_after", "issuer_name", "max_path_length", "permitted_dns_domains", "excluded_dns_domains", "permitted_ip_ranges", "excluded_ip_ranges",
		"permitted_email_addresses", "excluded_email_addresses", "permitted_uri_domains", "excluded_uri_domains",
	})
	add := func(r engine.Route) {
		if slices.Contains(r.Params, "exported") {
			r = r.Disclosing(exportedKey)
		}
		routes = append(routes, signing(r.Issuing().InVault(missingIsInvalid).Affecting(impact.Use|impact.Configure)))
	}
	addCSR := func(pattern, summary string) {
		add(ignoring(engine.Handle(engine.Write, pattern, summary, generateCSR), "sign the CSR", ofCertificate...))
	}
	const types = "; the path ends in internal, exported or existing"
	for _, path := range []string{"root/generate", "root/rotate", "issuers/generate/root"} {
		add(without(engine.Handle(engine.Write, path+"/{exported}", "generate a root"+types, generateRoot), ofSigning...))
	}
	addCSR("intermediate/generate/{exported}", "generate the CSR of an intermediate"+types)
	addCSR("issuers/generate/intermediate/{exported}", "generate the CSR of an intermediate"+types)
	addCSR("intermediate/cross-sign", "generate a CSR for an existing key")
	for _, path := range []string{"root", issuerPattern} {
		add(ignoring(engine.Handle(engine.Write, path+"/sign-intermediate", "sign the CSR of an intermediate", signIntermediate),
			"generate the CSR", "key_type", "key_bits", "key_name", "key_ref"))
		crossSign := engine.Handle(engine.Write, path+"/sign-self-issued", "cross-sign a self-issued CA certificate", signSelfIssued)
		crossSign.Sudo = path == "root" // as in Vault
		add(crossSign)
	}
	return routes
}

// caKey is the key of a new root or CSR.
type caKey struct {
	*entry
	signer crypto.Signer
	kind   string
	// exported and exportedKind are nil unless the response has the key.
	exported, exportedKind *string
}

func (c catalog) keyForCA(ctx context.Context, call *engine.Call, mode string, in *caRequest) (k caKey, err error) {
	switch mode {
	case "existing":
		if k.entry, err = c.key(in.KeyRef); err == nil {
			k.signer, err = loadKey(call, k.Id)
		}
		if err != nil {
			return k, err
		}
		kind, size, err := describeKey(k.signer.Public())
		if cmp.Or(in.KeyType, kind) != kind || cmp.Or(in.KeyBits, size) != size || cmp.Or(in.KeyName, k.Name) != k.Name {
			call.Warn("key_type, key_bits and key_name have no effect on an existing key; key_ref selects the key")
		}
		return k, err
	case "internal", "exported":
	default:
		return k, invalid("the path must end in internal, exported or existing; keys in a KMS are not supported")
	}
	if in.KeyRef != "" && in.KeyRef != defaultRef {
		return k, invalid("key_ref requires a path that ends in existing")
	}
	spec, err := newKeySpec(in.KeyType, in.KeyBits)
	if err = cmp.Or(err, rename("key", c.Keys, new(entry), in.KeyName)); err != nil {
		return k, err
	}
	if k.signer, err = spec.generate(ctx, call); err != nil {
		return k, err
	}
	if k.kind = spec.kind; mode == "exported" {
		text, err := encodeKey(k.signer, in.Format, in.PrivateKeyFormat)
		if err != nil {
			return k, err
		}
		k.exported, k.exportedKind = &text, &spec.kind
	}
	k.entry, _, err = c.addKey(call, k.signer, in.KeyName)
	return k, err
}

// caTemplate returns the part of a CA certificate that depends on the request alone. The common
// name of a CA is not a host, so it never becomes a SAN.
func caTemplate(call *engine.Call, in *caRequest, n Names) (*x509.Certificate, error) {
	usage, err := parseKeyUsage(in.KeyUsage)
	if err = cmp.Or(err, n.checkForm(), checkAttributes(in), checkFormats(in.Format, in.PrivateKeyFormat), checkSignatureBits(in.SignatureBits)); err != nil {
		return nil, err
	}
	if utf8.RuneCountInString(n.CommonName) > maxCommonName {
		return nil, invalid("a common name must have at most %d characters", maxCommonName)
	}
	if usage&^(caUsages|x509.KeyUsageDigitalSignature) != 0 {
		call.Warn("key usages other than CertSign, CRLSign and DigitalSignature are omitted from a CA")
	}
	t := &x509.Certificate{
		IsCA: true, BasicConstraintsValid: true, KeyUsage: caUsages | usage&x509.KeyUsageDigitalSignature, MaxPathLen: -1,
		NotBefore: call.Now.Add(-backdate),
	}
	if in.NotBeforeDuration != nil {
		t.NotBefore = call.Now.Add(-seconds(*in.NotBeforeDuration))
	}
	if in.MaxPathLength != nil && *in.MaxPathLength >= 0 {
		setPathLength(t, int(min(*in.MaxPathLength, 255)))
	}
	n.apply(t, in)
	return t, constrain(t, in)
}

func setPathLength(t *x509.Certificate, n int) { t.MaxPathLen, t.MaxPathLenZero = n, n == 0 }

// caNotAfter limits a TTL to the mount's maximum. As in Vault, not_after has no limit.
func caNotAfter(call *engine.Call, in *caRequest) (time.Time, error) {
	if in.NotAfter == "" {
		return (&Role{PKIRole: new(conclavev1.PKIRole)}).notAfter(call, Request{TTL: seconds(in.Ttl)})
	}
	t, err := parseNotAfter(in.NotAfter)
	switch {
	case err != nil:
	case in.Ttl != 0:
		err = invalid("specify either ttl or not_after")
	case !t.After(call.Now):
		err = invalid("not_after is in the past")
	}
	return t, err
}

func hasSubject(in *caRequest) bool {
	return in.CommonName != "" || in.SerialNumber != "" || len(attributes(in)) > 0
}

var errNoSubject = invalid("a CA needs a subject; specify common_name")

func generateRoot(ctx context.Context, call *engine.Call, in *caRequest) (*conclavev1.PKIRootBundle, error) {
	n, err := requestedNames(in)
	if err != nil {
		return nil, err
	}
	t, err := caTemplate(call, in, n)
	if err != nil {
		return nil, err
	}
	if !hasSubject(in) {
		return nil, errNoSubject
	}
	c, err := editCatalog(call)
	if err != nil {
		return nil, err
	}
	name := in.IssuerName
	if _, err := c.issuer("next"); err != nil && name == "" && call.Route.Pattern == "root/rotate/+" {
		name = "next" // for root/replace
	}
	if t.NotAfter, err = caNotAfter(call, in); err != nil {
		return nil, err
	}
	if err := rename("issuer", c.Issuers, new(entry), name); err != nil {
		return nil, err
	}
	k, err := c.keyForCA(ctx, call, call.Path, in)
	if err != nil {
		return nil, err
	}
	t.SignatureAlgorithm = algorithmFor(k.signer.Public(), in.SignatureBits, in.UsePss).x509
	issued, err := c.addRoot(call, t, k.signer, name)
	if err != nil {
		return nil, err
	}
	text := encode(in.Format, certificateBlock, issued.DER)
	out := &conclavev1.PKIRootBundle{
		Certificate: text, IssuingCa: text, SerialNumber: issued.Serial, Expiration: t.NotAfter.Unix(),
		IssuerId: issued.Issuer.Id, IssuerName: name, KeyId: k.Id, KeyName: k.Name, PrivateKey: k.exported, PrivateKeyType: k.exportedKind,
	}
	if in.Format == "pem_bundle" && k.exported != nil {
		out.Certificate = *k.exported + "\n" + text
	}
	return out, c.save(call)
}

// addRoot signs a template with its own key, and adds it as an issuer.
func (c catalog) addRoot(call *engine.Call, t *x509.Certificate, key crypto.Signer, name string) (*Issued, error) {
	err := keepIdentity(call, t, key.Public())
	if err != nil {
		return nil, err
	}
	if t.RawSubject == nil {
		if t.RawSubject, err = asn1.Marshal(t.Subject.ToRDNSequence()); err != nil {
			return nil, fault.Wrap(err, fault.Invalid, "the subject has a value that X.509 cannot encode")
		}
	}
	t.RawSubjectPublicKeyInfo, _ = x509.MarshalPKIXPublicKey(key.Public()) // the key was stored, so it encodes
	self := &Issuer{PKIIssuerRecord: &conclavev1.PKIIssuerRecord{Id: newID(call), Name: name}, Cert: t, CA: CAID(t)}
	issued, err := (&draft{template: t, issuer: self, issuerKey: key}).sign(call, key.Public())
	if err != nil {
		return nil, err
	}
	cert, err := parseCertificate("the request", issued.DER)
	if err != nil {
		return nil, err
	}
	e, _, err := c.addIssuer(call, cert, self.Id, name)
	if err == nil {
		c.offerDefault(call, e)
	}
	return issued, err
}

func generateCSR(ctx context.Context, call *engine.Call, in *caRequest) (*conclavev1.PKICSR, error) {
	n, err := requestedNames(in)
	if err != nil {
		return nil, err
	}
	t, err := caTemplate(call, in, n)
	if err != nil {
		return nil, err
	}
	c, err := editCatalog(call)
	if err != nil {
		return nil, err
	}
	k, err := c.keyForCA(ctx, call, param(call, "exported", "existing"), in)
	if err != nil {
		return nil, err
	}
	request := &x509.CertificateRequest{
		Subject: t.Subject, DNSNames: t.DNSNames, EmailAddresses: t.EmailAddresses, IPAddresses: t.IPAddresses, URIs: t.URIs,
		ExtraExtensions: t.ExtraExtensions, SignatureAlgorithm: algorithmFor(k.signer.Public(), in.SignatureBits, in.UsePss).x509,
	}
	// A cross-signed certificate works only with the exact bytes of the original subject.
	if e := find(c.Issuers, func(e *entry) bool { return bytes.Equal(e.Fingerprint, k.Fingerprint) }); e != nil {
		original, err := loadIssuer(call, e.Id)
		if err != nil {
			return nil, err
		}
		if !hasSubject(in) || original.Cert.Subject.String() == t.Subject.String() {
			request.RawSubject = original.Cert.RawSubject
		}
	}
	if in.AddBasicConstraints {
		value, _ := asn1.Marshal(struct{ CA bool }{true})
		request.ExtraExtensions = append(request.ExtraExtensions, pkix.Extension{Id: oidBasicConstraints, Critical: true, Value: value})
	}
	if len(in.KeyUsage) > 0 {
		value, _ := asn1.Marshal(asn1.BitString{Bytes: []byte{bits.Reverse8(uint8(t.KeyUsage))}, BitLength: bits.Len(uint(t.KeyUsage))})
		request.ExtraExtensions = append(request.ExtraExtensions, pkix.Extension{Id: oidKeyUsage, Critical: true, Value: value})
	}
	b, err := x509.CreateCertificateRequest(rand.Reader, request, k.signer)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "the request has a value that X.509 cannot encode")
	}
	out := &conclavev1.PKICSR{Csr: encode(in.Format, "CERTIFICATE REQUEST", b), KeyId: k.Id, PrivateKey: k.exported, PrivateKeyType: k.exportedKind}
	if in.Format == "pem_bundle" && k.exported != nil {
		out.Csr = *k.exported + "\n" + out.Csr
	}
	return out, c.save(call)
}
