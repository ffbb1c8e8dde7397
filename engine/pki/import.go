package pki

import (
	"context"
	"crypto"
	"crypto/x509"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func importRoutes() []engine.Route {
	bundle := func(pattern, summary string, withKeys bool) engine.Route {
		return without(engine.Handle(engine.Write, pattern, summary,
			func(ctx context.Context, call *engine.Call, in *conclavev1.PKIImportRequest) (*conclavev1.PKIImportResult, error) {
				return importBundle(ctx, call, "pem_bundle", in.PemBundle, withKeys)
			}), "certificate", "key_name")
	}
	return []engine.Route{
		bundle("config/ca", "import CA certificates and keys", true),
		bundle("issuers/import/bundle", "import CA certificates and keys", true),
		bundle("issuers/import/cert", "import CA certificates and CRLs", false),
		without(engine.Handle(engine.Write, "intermediate/set-signed", "import the signed certificate of an intermediate",
			func(ctx context.Context, call *engine.Call, in *conclavev1.PKIImportRequest) (*conclavev1.PKIImportResult, error) {
				return importBundle(ctx, call, "certificate", in.Certificate, false)
			}), "pem_bundle", "key_name"),
		without(engine.Handle(engine.Write, "keys/import", "import a key", importKey), "certificate"),
	}
}

type bundle struct {
	certs []*x509.Certificate
	keys  []crypto.Signer
	crls  [][]byte
}

func parseBundle(field, text string) (b bundle, err error) {
	blocks, err := pemBlocks(field, text)
	if err != nil {
		return b, err
	}
	if len(blocks) > maxEntries {
		return b, invalid("%s can have at most %d PEM blocks", field, maxEntries)
	}
	for n, block := range blocks {
		switch {
		case block.Type == certificateBlock:
			cert, err := parseCertificate(field, block.Bytes)
			if err != nil {
				return b, err
			}
			b.certs = append(b.certs, cert)
		case strings.HasSuffix(block.Type, "PRIVATE KEY") && len(block.Bytes) < 8<<10:
			key, err := parsePrivateKey(block)
			if err != nil {
				return b, err
			}
			b.keys = append(b.keys, key)
		case block.Type == crlBlock:
			b.crls = append(b.crls, block.Bytes)
		case block.Type != "EC PARAMETERS": // OpenSSL writes these beside keys
			return b, invalid("PEM block %d of %s is neither a certificate nor a supported private key", n+1, field)
		}
	}
	return b, nil
}

// computeBundle parses outside the request's locks, because checking RSA keys is slow.
func computeBundle(ctx context.Context, call *engine.Call, field, text string) (bundle, error) {
	return engine.Compute(ctx, call, "bundle", func() (bundle, error) { return parseBundle(field, text) })
}

func importBundle(ctx context.Context, call *engine.Call, field, text string, withKeys bool) (*conclavev1.PKIImportResult, error) {
	b, err := computeBundle(ctx, call, field, text)
	switch {
	case err != nil:
		return nil, err
	case len(b.keys) > 0 && !withKeys:
		return nil, invalid("%s contains a private key; import it at issuers/import/bundle", field)
	case len(b.keys)+len(b.certs)+len(b.crls) == 0:
		return nil, invalid("%s contains neither a certificate nor a private key", field)
	}
	for n, cert := range b.certs {
		if err := checkImported(n+1, cert); err != nil {
			return nil, err
		}
	}
	c, err := editCatalog(call)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.PKIImportResult{Mapping: map[string]string{}}
	for _, key := range b.keys {
		e, existed, err := c.addKey(call, key, "")
		if err != nil {
			return nil, err
		}
		note(e.Id, existed, &out.ImportedKeys, &out.ExistingKeys)
	}
	var signers []*entry
	for n, cert := range b.certs {
		e, existed, err := c.addIssuer(call, cert, newID(call), "")
		if err != nil {
			return nil, err
		}
		note(e.Id, existed, &out.ImportedIssuers, &out.ExistingIssuers)
		if out.Mapping[e.Id] = c.keyFor(e.Fingerprint).GetId(); out.Mapping[e.Id] != "" && !existed {
			signers = append(signers, e)
		}
		if !cert.NotAfter.After(call.Now) {
			call.Warn("certificate %d has expired", n+1)
		}
	}
	switch {
	case len(signers) == 1:
		old, err := c.predecessor(call, out.Mapping[signers[0].Id])
		if err != nil {
			return nil, err
		}
		if old != nil { // only the rotation's switch makes it the default
			signers[0].Name = c.nextName(old.Name)
		} else {
			c.offerDefault(call, signers[0])
		}
	case len(signers) > 1:
		call.Warn("several imported issuers have keys, so the default issuer is unchanged; select it at config/issuers")
	case len(out.ImportedIssuers) > 0 && len(out.ExistingIssuers) == 0 && field == "certificate":
		call.Warn("no key of this mount matches the certificate, so the new issuer cannot sign")
	}
	if err := c.save(call); err != nil {
		return nil, err
	}
	return out, importCRLs(call, b)
}

// note adds an ID to one of two lists, once.
func note(id string, existed bool, imported, existing *[]string) {
	switch {
	case slices.Contains(*imported, id), slices.Contains(*existing, id):
	case existed:
		*existing = append(*existing, id)
	default:
		*imported = append(*imported, id)
	}
}

func checkImported(n int, cert *x509.Certificate) error {
	if !cert.BasicConstraintsValid || !cert.IsCA || cert.KeyUsage != 0 && cert.KeyUsage&x509.KeyUsageCertSign == 0 {
		return invalid("certificate %d is not a CA certificate: it needs the basic constraint CA and the key usage CertSign", n)
	}
	_, _, err := describeKey(cert.PublicKey)
	return err
}

func importKey(ctx context.Context, call *engine.Call, in *conclavev1.PKIImportRequest) (*conclavev1.PKIKey, error) {
	b, err := computeBundle(ctx, call, "pem_bundle", in.PemBundle)
	if err != nil {
		return nil, err
	}
	if len(b.keys) != 1 || len(b.certs) > 0 {
		return nil, invalid("pem_bundle must contain one private key and nothing else; import bundles at issuers/import/bundle")
	}
	c, err := editCatalog(call)
	if err != nil {
		return nil, err
	}
	e, existed, err := c.addKey(call, b.keys[0], in.KeyName)
	if err != nil {
		return nil, err
	}
	if len(b.crls) > 0 {
		call.Warn("the CRLs in pem_bundle were not imported; write them to issuers/import/cert")
	}
	if existed {
		call.Warn("this mount already has the key; its name is unchanged")
	}
	kind, _, _ := describeKey(b.keys[0].Public())
	return &conclavev1.PKIKey{KeyId: e.Id, KeyName: e.Name, KeyType: kind}, c.save(call)
}
