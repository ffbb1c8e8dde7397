package pki

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/cryptobyte"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

type crlRequest = conclavev1.PKISignCRLRequest

// signCRLRoutes sign lists whose entries the caller supplies. They change nothing in the mount.
func signCRLRoutes() []engine.Route {
	route := func(pattern, summary string, fill func(*Issuer, *crlRequest, *x509.RevocationList) error, rejected ...string) engine.Route {
		return signing(without(engine.Handle(engine.Write, issuerPattern+pattern, summary,
			func(_ context.Context, call *engine.Call, in *crlRequest) (*conclavev1.PKICRL, error) {
				return signCRL(call, in, fill)
			},
		).AsReadOnly().Issuing().InVault(missingIsInvalid).Affecting(impact.Use), rejected...))
	}
	return []engine.Route{
		route("/resign-crls", "combine CRLs of an issuer", combineCRLs, "revoked_certs", "extensions"),
		route("/sign-revocation-list", "sign a CRL with the given entries", givenEntries, "crls"),
	}
}

func signCRL(call *engine.Call, in *crlRequest, fill func(*Issuer, *crlRequest, *x509.RevocationList) error) (*conclavev1.PKICRL, error) {
	life := duration(cmp.Or(in.NextUpdate, "72h"))
	switch {
	case life <= 0:
		return nil, invalid("next_update must be a duration such as 72h")
	case in.CrlNumber < 0:
		return nil, invalid("crl_number cannot be negative")
	case in.Format != "" && in.Format != "pem" && in.Format != "der":
		return nil, invalid("format must be pem or der")
	}
	issuer, err := LoadIssuer(call, call.Path)
	if err != nil {
		return nil, err
	}
	key, err := issuer.signer(call, usageCRL)
	if err != nil {
		return nil, err
	}
	t := &x509.RevocationList{
		Number: big.NewInt(in.CrlNumber), ThisUpdate: call.Now, NextUpdate: call.Now.Add(life), SignatureAlgorithm: issuer.revocationAlgorithm().x509,
	}
	if err := fill(issuer, in, t); err != nil {
		return nil, err
	}
	if base := in.DeltaCrlBaseNumber; base != nil && *base >= 0 {
		value, _ := asn1.Marshal(*base)
		t.ExtraExtensions = append(t.ExtraExtensions, pkix.Extension{Id: oidDeltaCRL, Critical: true, Value: value})
	}
	b, err := x509.CreateRevocationList(rand.Reader, t, issuer.Cert, key)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "the CRL has a value that X.509 cannot encode")
	}
	call.Audit("entries", strconv.Itoa(len(t.RevokedCertificateEntries)))
	return &conclavev1.PKICRL{Crl: encode(in.Format, crlBlock, b)}, nil
}

func combineCRLs(issuer *Issuer, in *crlRequest, t *x509.RevocationList) error {
	blocks, err := pemBlocks("crls", strings.Join(in.Crls, "\n"))
	if err != nil {
		return err
	}
	if len(blocks) > maxEntries {
		return invalid("crls can have at most %d lists", maxEntries)
	}
	seen := map[string]int{}
	for n, block := range blocks {
		list, err := x509.ParseRevocationList(block.Bytes)
		if err != nil || list.CheckSignatureFrom(issuer.Cert) != nil {
			return invalid("item %d of crls is not a CRL that this issuer has signed", n+1)
		}
		for _, e := range list.RevokedCertificateEntries {
			e.ExtraExtensions = extensionsExcept(e.Extensions, oidReasonCode)
			if at, ok := seen[e.SerialNumber.String()]; !ok {
				seen[e.SerialNumber.String()] = len(t.RevokedCertificateEntries)
				t.RevokedCertificateEntries = append(t.RevokedCertificateEntries, e)
			} else if e.RevocationTime.Before(t.RevokedCertificateEntries[at].RevocationTime) {
				t.RevokedCertificateEntries[at] = e
			}
		}
	}
	return nil
}

func givenEntries(_ *Issuer, in *crlRequest, t *x509.RevocationList) (err error) {
	if t.ExtraExtensions, err = givenExtensions(in.Extensions); err != nil {
		return err
	}
	if len(extensionsExcept(t.ExtraExtensions, oidAuthorityKeyID, oidCRLNumber, oidDeltaCRL)) < len(t.ExtraExtensions) {
		return invalid("extensions cannot set the authority key identifier, the CRL number or the delta CRL indicator")
	}
	for _, given := range in.RevokedCerts {
		var e x509.RevocationListEntry
		if text := given.SerialNumber; text != "" && len(text) < 3*maxSerial && strings.Trim(text, "0123456789") == "" {
			e.SerialNumber, _ = new(big.Int).SetString(text, 10)
		} else if e.SerialNumber, err = serialNumber(text); err != nil {
			return err
		}
		if e.RevocationTime, err = time.Parse(time.RFC3339, given.RevocationTime); err != nil {
			return invalid("each entry needs a revocation_time in RFC 3339 format")
		}
		extensions, err := givenExtensions(given.Extensions)
		if err != nil {
			return err
		}
		if reason, ok := extension(extensions, oidReasonCode); ok { // crypto/x509 writes this one itself
			if value := cryptobyte.String(reason.Value); !value.ReadASN1Enum(&e.ReasonCode) {
				return invalid("the reason code of an entry is malformed")
			}
		}
		e.ExtraExtensions = extensionsExcept(extensions, oidReasonCode)
		t.RevokedCertificateEntries = append(t.RevokedCertificateEntries, e)
	}
	return nil
}

func givenExtensions(all []*conclavev1.PKIExtension) (out []pkix.Extension, err error) {
	for _, e := range all {
		id, err := parseOID(e.Id)
		if err != nil {
			return nil, err
		}
		out = append(out, pkix.Extension{Id: id, Critical: e.Critical, Value: e.Value})
	}
	return out, nil
}
