package pki

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"encoding/asn1"
	"encoding/base64"
	"math/big"
	"strings"
	"time"

	"golang.org/x/crypto/cryptobyte"
	der "golang.org/x/crypto/cryptobyte/asn1"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// The values of OCSPResponseStatus (RFC 6960, section 4.2.1).
const (
	ocspSuccessful   = 0
	ocspMalformed    = 1
	ocspInternal     = 2
	ocspTryLater     = 3
	ocspUnauthorized = 6
)

const (
	typeOCSP   = "application/ocsp-response"
	maxQueries = 32
	// maxNonce is the limit of RFC 9654, with the two-level header of the OCTET STRING.
	maxNonce = 128 + 3
)

var (
	oidOCSPBasic = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 48, 1, 1}
	oidOCSPNonce = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 48, 1, 2}
)

func ocspRoutes() []engine.Route {
	raw := engine.Raw{Error: func(status int, _ string) *conclavev1.RawResponse {
		switch {
		case status == 429 || status == 503:
			return ocspFailure(uint32(status), ocspTryLater)
		case status >= 500:
			return ocspFailure(uint32(status), ocspInternal)
		}
		return ocspFailure(uint32(status), ocspMalformed)
	}}
	post := engine.HandleRaw(engine.Write, "ocsp", "answer an OCSP request", raw,
		func(_ context.Context, call *engine.Call, in *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
			return answerOCSP(call, in.Body)
		})
	raw.Tail = true
	get := engine.HandleRaw(engine.Read, "ocsp/{req...}", "answer an OCSP request in base64", raw,
		func(_ context.Context, call *engine.Call, in *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
			request, err := base64.RawStdEncoding.DecodeString(strings.Trim(strings.TrimLeft(in.Tail, "/"), "="))
			if err != nil {
				return ocspFailure(400, ocspMalformed), nil
			}
			return answerOCSP(call, request)
		})
	return []engine.Route{post.AsReadOnly().AsPublic().Affecting(impact.Use), get.AsPublic().Affecting(impact.Use)}
}

func ocspFailure(httpStatus uint32, status int64) *conclavev1.RawResponse {
	return &conclavev1.RawResponse{Status: httpStatus, ContentType: typeOCSP, Body: sequence(func(b *cryptobyte.Builder) { b.AddASN1Enum(status) })}
}

// certID names a certificate in a request. The response repeats its bytes.
type certID struct {
	raw               cryptobyte.String
	hash              crypto.Hash
	nameHash, keyHash []byte
	serial            *big.Int
}

type ocspRequest struct {
	queries []certID
	nonce   []byte
}

// parseOCSP reads an OCSPRequest (RFC 6960, section 4.1.1), and ignores its signature.
func parseOCSP(in cryptobyte.String) (r ocspRequest, ok bool) {
	var outer, tbs, list, wrapped, extensions cryptobyte.String
	var extended bool
	if !in.ReadASN1(&outer, der.SEQUENCE) || !outer.ReadASN1(&tbs, der.SEQUENCE) ||
		!tbs.SkipOptionalASN1(explicit(0)) || !tbs.SkipOptionalASN1(explicit(1)) || !tbs.ReadASN1(&list, der.SEQUENCE) ||
		!tbs.ReadOptionalASN1(&wrapped, &extended, explicit(2)) || extended && !wrapped.ReadASN1(&extensions, der.SEQUENCE) {
		return r, false
	}
	for !list.Empty() {
		var request, fields, algorithm cryptobyte.String
		var oid asn1.ObjectIdentifier
		id := certID{serial: new(big.Int)}
		if !list.ReadASN1(&request, der.SEQUENCE) || !request.ReadASN1Element(&id.raw, der.SEQUENCE) {
			return r, false
		}
		if element := id.raw; !element.ReadASN1(&fields, der.SEQUENCE) || !fields.ReadASN1(&algorithm, der.SEQUENCE) || !algorithm.ReadASN1ObjectIdentifier(&oid) ||
			!fields.ReadASN1Bytes(&id.nameHash, der.OCTET_STRING) || !fields.ReadASN1Bytes(&id.keyHash, der.OCTET_STRING) || !fields.ReadASN1Integer(id.serial) {
			return r, false
		}
		for hash, known := range hashOIDs {
			if known.Equal(oid) {
				id.hash = hash
			}
		}
		// The response signs these bytes, so they get no room for text of the caller's choice.
		if id.hash == 0 || !fields.Empty() || len(algorithm) > 2 || id.serial.Sign() < 0 || id.serial.BitLen() > 8*maxSerial || len(r.queries) == maxQueries {
			return r, false
		}
		r.queries = append(r.queries, id)
	}
	for !extensions.Empty() {
		var e cryptobyte.String
		var oid asn1.ObjectIdentifier
		var value []byte
		if !extensions.ReadASN1(&e, der.SEQUENCE) || !e.ReadASN1ObjectIdentifier(&oid) || !e.SkipOptionalASN1(der.BOOLEAN) || !e.ReadASN1Bytes(&value, der.OCTET_STRING) {
			return r, false
		}
		if oid.Equal(oidOCSPNonce) {
			r.nonce = value
		}
	}
	return r, len(r.queries) > 0 && len(r.nonce) <= maxNonce
}

func digest(hash crypto.Hash, b []byte) []byte {
	h := hash.New()
	h.Write(b)
	return h.Sum(nil)
}

func (id *certID) isOf(i *Issuer) bool {
	return bytes.Equal(id.keyHash, digest(id.hash, keyBits(i.Cert.RawSubjectPublicKeyInfo))) && bytes.Equal(id.nameHash, digest(id.hash, i.Cert.RawSubject))
}

// responder returns the issuer that can answer all queries, or nil.
func (r *ocspRequest) responder(issuers []*Issuer) *Issuer {
next:
	for _, i := range issuers {
		for _, id := range r.queries {
			if !i.can(usageOCSP) || !id.isOf(i) {
				continue next
			}
		}
		return i
	}
	return nil
}

// ocspStatus is the state of one certificate.
type ocspStatus struct {
	revocation     Revocation
	revoked, known bool
	nextUpdate     time.Time
}

func ocspStatusOf(call *engine.Call, issuer *Issuer, serial string, life time.Duration) (s ocspStatus, err error) {
	if life > 0 {
		s.nextUpdate = call.Now.Add(life)
	}
	if s.revocation, s.revoked, err = findRevocation(call, issuer.CA, serial); err != nil || s.revoked {
		return s, err
	}
	record, stored, err := call.Tx.Get(certPrefix + serial)
	if err != nil {
		return s, err
	}
	if !stored {
		c, err := readCatalog(call)
		s.known = len(c.UnstoredRoles) > 0
		return s, err
	}
	// Some servers do not staple a response that outlives the certificate.
	if end := time.Unix(record.Index.Expires, 0); end.After(call.Now) && end.Before(s.nextUpdate) {
		s.nextUpdate = end
	}
	cert, _, err := LoadCertificate(call.Tx, serial)
	h, failed := loadHierarchy(call)
	if err = cmp.Or(err, failed); err == nil {
		s.known = h.self.identities[cert.CaId] == issuer.identity
	}
	return s, err
}

// marshal writes a SingleResponse.
func (s *ocspStatus) marshal(b *cryptobyte.Builder, id certID, now time.Time) {
	b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
		switch b.AddBytes(id.raw); {
		case s.revoked:
			b.AddASN1(explicit(1), func(b *cryptobyte.Builder) {
				if b.AddASN1GeneralizedTime(s.revocation.At.UTC()); s.revocation.Reason != 0 {
					b.AddASN1(explicit(0), func(b *cryptobyte.Builder) { b.AddASN1Enum(int64(s.revocation.Reason)) })
				}
			})
		case s.known:
			addString(b, der.Tag(0).ContextSpecific(), "") // good
		default:
			addString(b, der.Tag(2).ContextSpecific(), "") // unknown
		}
		if b.AddASN1GeneralizedTime(now.UTC()); !s.nextUpdate.IsZero() {
			b.AddASN1(explicit(0), func(b *cryptobyte.Builder) { b.AddASN1GeneralizedTime(s.nextUpdate.UTC()) })
		}
	})
}

func answerOCSP(call *engine.Call, body []byte) (*conclavev1.RawResponse, error) {
	request, ok := parseOCSP(body)
	if !ok {
		return ocspFailure(400, ocspMalformed), nil
	}
	config, err := crlConfig.get(call)
	if err != nil {
		return nil, err
	}
	issuers, err := Issuers(call)
	if err != nil {
		return nil, err
	}
	issuer := request.responder(issuers)
	if issuer == nil || config.OcspDisable {
		return ocspFailure(401, ocspUnauthorized), nil
	}
	key, err := issuer.signer(call, usageOCSP)
	if err != nil {
		return nil, err
	}
	statuses := make([]ocspStatus, len(request.queries))
	for n, id := range request.queries {
		if statuses[n], err = ocspStatusOf(call, issuer, Serial(id.serial), duration(config.OcspExpiry)); err != nil {
			return nil, err
		}
		if !statuses[n].revoked && call.RevocationHold() != nil {
			return ocspFailure(503, ocspTryLater), nil
		}
	}
	var tbs cryptobyte.Builder
	tbs.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1(explicit(2), func(b *cryptobyte.Builder) { // the responder, by its key
			b.AddASN1OctetString(digest(crypto.SHA1, keyBits(issuer.Cert.RawSubjectPublicKeyInfo)))
		})
		b.AddASN1GeneralizedTime(call.Now.UTC())
		b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
			for n, id := range request.queries {
				statuses[n].marshal(b, id, call.Now)
			}
		})
		if request.nonce != nil {
			b.AddASN1(explicit(1), func(b *cryptobyte.Builder) {
				b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
					addExtension(b, oidOCSPNonce, false, func(b *cryptobyte.Builder) { b.AddBytes(request.nonce) })
				})
			})
		}
	})
	a := issuer.revocationAlgorithm()
	if a.pss { // which Go's OCSP clients cannot verify
		a = algorithmFor(key.Public(), int64(a.hash.Size())*8, false)
	}
	basic, err := a.sign(key, &tbs)
	return &conclavev1.RawResponse{ContentType: typeOCSP, Body: sequence(func(b *cryptobyte.Builder) {
		b.AddASN1Enum(ocspSuccessful)
		b.AddASN1(explicit(0), func(b *cryptobyte.Builder) {
			b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
				b.AddASN1ObjectIdentifier(oidOCSPBasic)
				b.AddASN1OctetString(basic)
			})
		})
	})}, err
}
