package cert

import (
	"encoding/pem"

	"golang.org/x/crypto/cryptobyte"
	"golang.org/x/crypto/cryptobyte/asn1"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// headerType is the PEM type of a CRL without its entries, whose signature is therefore invalid. It
// keeps the issuer, the scope and the number, with which a fetched list is compared.
const headerType = "X509 CRL HEADER"

var errNotFetched = fault.New(fault.Unauthenticated, "the CRL of the certificate's CA cannot be fetched, and is too large to be stored; try again later")

// storedForm returns what is stored of a fetched list.
func (l *list) storedForm() (string, error) {
	if len(l.Raw) <= maxStored {
		return string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: l.Raw})), nil
	}
	var signature, fields cryptobyte.String
	if whole := cryptobyte.String(l.Raw); !whole.ReadASN1(&signature, asn1.SEQUENCE) || !signature.ReadASN1(&fields, asn1.SEQUENCE) {
		return "", errNoList
	}
	var b cryptobyte.Builder
	b.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) {
			var field cryptobyte.String
			var tag asn1.Tag
			// The sequences are the algorithm, the issuer and the entries (RFC 5280, 5.1).
			for sequences := 0; fields.ReadAnyASN1Element(&field, &tag); {
				if tag == asn1.SEQUENCE {
					if sequences++; sequences == 3 {
						continue
					}
				}
				b.AddBytes(field)
			}
		})
		b.AddBytes(signature)
	})
	header, err := b.Bytes()
	return string(pem.EncodeToMemory(&pem.Block{Type: headerType, Bytes: header})), err
}
