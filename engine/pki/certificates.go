package pki

import (
	"context"
	"crypto/x509"
	"iter"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	typeCertificate = "application/pkix-cert"
	typeChain       = "application/pem-certificate-chain"
)

func storeCertificate(call *engine.Call, c *Issued, record *conclavev1.PKICertificateRecord) error {
	tidy, err := tidyConfig.get(call)
	if err != nil {
		return err
	}
	index := engine.Index{Expires: c.NotAfter.Unix()}
	if tidy.Enabled && tidy.TidyCertStore {
		index = index.DeletedAt(c.NotAfter.Add(seconds(tidy.SafetyBuffer)))
	}
	return engine.StoreIndexed(call.Tx, certPrefix+c.Serial, record, index)
}

// LoadCertificate returns a stored certificate by its canonical serial number.
func LoadCertificate(tx engine.Tx, serial string) (*conclavev1.PKICertificateRecord, bool, error) {
	return engine.Load(tx, certPrefix+serial, new(conclavev1.PKICertificateRecord))
}

// storedCertificate is a record with its parsed certificate.
type storedCertificate struct {
	*conclavev1.PKICertificateRecord
	cert   *x509.Certificate
	serial string
}

// findCertificate takes a serial number in any form, and fails with NotFound.
func findCertificate(tx engine.Tx, serial string) (c storedCertificate, err error) {
	if c.serial, err = ParseSerial(serial); err != nil {
		return c, err
	}
	var ok bool
	if c.PKICertificateRecord, ok, err = LoadCertificate(tx, c.serial); err != nil {
		return c, err
	}
	if !ok {
		return c, fault.New(fault.NotFound, "certificate with serial %s not found", c.serial)
	}
	if c.cert, err = x509.ParseCertificate(c.Certificate); err != nil {
		return c, corrupt(err)
	}
	return c, nil
}

func fetchRoutes() []engine.Route {
	stored := func(pattern string, asPEM bool) engine.Route {
		return anonymous(engine.HandleRaw(engine.Read, pattern, "download a stored certificate", engine.Raw{},
			func(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
				c, err := findCertificate(call.Tx, call.Path)
				if err != nil {
					return nil, err
				}
				return certificateFile(c.Certificate, asPEM), nil
			}))
	}
	issuer := func(pattern, summary string, render func(*Issuer) *conclavev1.RawResponse) engine.Route {
		return engine.HandleRaw(engine.Read, pattern, summary, engine.Raw{},
			func(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
				i, err := LoadIssuer(call, call.Path)
				switch {
				case call.Path == "" && fault.Is(err, fault.NotFound): // clients ask this to learn whether the mount has a CA
					return &conclavev1.RawResponse{Status: 204}, nil
				case err != nil:
					return nil, err
				}
				if pattern == vaultDocuments[rootsDocument] {
					noteReader(call, rootsDocument, defaultOnly)
				}
				return render(i), nil
			}).AsPublic()
	}
	inDER := func(i *Issuer) *conclavev1.RawResponse { return certificateFile(i.Certificate, false) }
	inPEM := func(i *Issuer) *conclavev1.RawResponse { return certificateFile(i.Certificate, true) }
	return []engine.Route{
		issuer("ca", "download the default issuer in DER", inDER),
		issuer("ca/pem", "download the default issuer in PEM", inPEM),
		issuer("ca_chain", "download the chain of the default issuer in PEM", func(i *Issuer) *conclavev1.RawResponse {
			return &conclavev1.RawResponse{ContentType: typeChain, Body: []byte(strings.Join(i.terminatedChain(), ""))}
		}),
		issuer(issuerPattern+"/der", "download an issuer in DER", inDER),
		issuer(issuerPattern+"/pem", "download an issuer in PEM", inPEM),
		anonymous(engine.Handle(engine.Read, issuerPattern+"/json", "read the certificate and chain of an issuer", readPublicIssuer)),
		anonymous(engine.Handle(engine.Read, certPrefix+"{serial}", "read a stored certificate, or ca, ca_chain, crl or delta-crl of the default issuer", readCertificate)),
		stored(certPrefix+"{serial}/raw", false),
		stored(certPrefix+"{serial}/raw/pem", true),
		engine.Handle(engine.List, "certs", "list the serial numbers of stored certificates",
			func(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
				return engine.ListNames(in, engine.Below(call.Tx, "cert", in.After)), nil
			}),
		engine.Handle(engine.List, "certs/revoked", "list the serial numbers of revoked certificates",
			func(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
				return engine.ListNames(in, revokedSerials(call.Tx, in.After)), nil
			}),
	}
}

func revokedSerials(tx engine.Tx, after string) iter.Seq2[string, *engine.Index] {
	return func(yield func(string, *engine.Index) bool) {
		last := after
		for path, index := range tx.Scan(revokedPrefix, revokedPrefix+after) {
			if serial, _, _ := strings.Cut(path[len(revokedPrefix):], "/"); serial != last && index.Version != tidied {
				if last = serial; !yield(serial, index) {
					return
				}
			}
		}
	}
}

func certificateFile(der []byte, asPEM bool) *conclavev1.RawResponse {
	if asPEM {
		return &conclavev1.RawResponse{ContentType: typeChain, Body: []byte(toPEM(certificateBlock, der) + "\n")}
	}
	return &conclavev1.RawResponse{ContentType: typeCertificate, Body: der}
}

func readPublicIssuer(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKIPublicIssuer, error) {
	i, err := LoadIssuer(call, call.Path)
	if err != nil {
		return nil, err
	}
	chain := i.terminatedChain()
	return &conclavev1.PKIPublicIssuer{IssuerId: i.Id, IssuerName: i.Name, Certificate: i.PEM + "\n", CaChain: chain}, nil
}

func readCertificate(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKICertificate, error) {
	switch call.Path {
	case "ca", "ca_chain":
		i, err := LoadIssuer(call, defaultRef)
		if err != nil {
			return nil, err
		}
		out := &conclavev1.PKICertificate{Certificate: i.PEM, AuthorityKeyId: new(colonHex(i.Cert.AuthorityKeyId))}
		if call.Path == "ca_chain" {
			out.Certificate = strings.Join(i.ChainPEM, "\n")
			out.CaChain = new(out.Certificate)
		}
		return out, nil
	case "crl", "delta-crl":
		list, err := currentCRL(call, defaultRef, call.Path != "crl")
		if err != nil {
			return nil, err
		}
		return &conclavev1.PKICertificate{Certificate: strings.TrimSpace(string(list.pem))}, nil
	}
	c, err := findCertificate(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.PKICertificate{Certificate: toPEM(certificateBlock, c.Certificate), IssuerId: &c.IssuerId, AuthorityKeyId: new(colonHex(c.cert.AuthorityKeyId))}
	s, err := StatusOf(call, c.CaId, c.cert)
	if err != nil {
		return nil, err
	}
	if unknown, err := mayLackRevocations(call, c.CaId); err != nil {
		return nil, err
	} else if unknown && s.State == StateValid {
		s.State = stateUnknown
		call.Warn("the certificate may be revoked, because revocations may have been lost; see 'conclave operator revocations list'")
	}
	if out.Status = &s.State; s.State != StateRevoked && s.Expires.Before(c.cert.NotAfter) {
		out.ChainExpiration = new(s.Expires.Unix())
	}
	r, revoked, err := findRevocation(call, c.CaId, c.serial)
	if revoked {
		out.RevocationTime, out.RevocationTimeRfc3339 = r.At.Unix(), rfc3339(r.At)
	}
	return out, err
}
