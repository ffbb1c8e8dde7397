package cert

import (
	"crypto/x509"

	"golang.org/x/crypto/cryptobyte"
	"golang.org/x/crypto/cryptobyte/asn1"
)

// parseCRL also accepts version 1, which "openssl ca -gencrl" writes without a CRL number. It
// differs from version 2 without extensions only by the missing version field.
func parseCRL(der []byte) (crl *x509.RevocationList, version1 bool, err error) {
	var signature, signed, fields cryptobyte.String
	if whole := cryptobyte.String(der); !whole.ReadASN1(&signature, asn1.SEQUENCE) || !signature.ReadASN1Element(&signed, asn1.SEQUENCE) {
		return nil, false, errNoList
	}
	if element := signed; !element.ReadASN1(&fields, asn1.SEQUENCE) || fields.PeekASN1Tag(asn1.INTEGER) {
		crl, err = x509.ParseRevocationList(der)
		return crl, false, err
	}
	var b cryptobyte.Builder
	b.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) {
			b.AddASN1Int64(1)
			b.AddBytes(fields)
		})
		b.AddBytes(signature)
	})
	converted, err := b.Bytes()
	if err == nil {
		crl, err = x509.ParseRevocationList(converted)
	}
	if err != nil {
		return nil, true, err
	}
	crl.Raw, crl.RawTBSRevocationList = der, signed
	return crl, true, nil
}
