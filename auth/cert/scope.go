package cert

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Extensions of lists and their entries (RFC 5280, 5.2 and 5.3).
var (
	deltaIndicator    = asn1.ObjectIdentifier{2, 5, 29, 27}
	distributionPoint = asn1.ObjectIdentifier{2, 5, 29, 28}
	harmless          = []asn1.ObjectIdentifier{
		{2, 5, 29, 20}, // CRL number
		{2, 5, 29, 21}, // reason code
		{2, 5, 29, 24}, // invalidity date
		{2, 5, 29, 35}, // authority key identifier
		distributionPoint,
	}
)

// scope says which of the authority's certificates a list speaks of; nil means all of them. A list
// takes the place of another only if both have one scope: else those that the other had revoked
// would stand again.
func (l *list) scope() []byte {
	for _, e := range l.Extensions {
		if e.Id.Equal(distributionPoint) {
			return e.Value
		}
	}
	return nil
}

// checkComplete refuses a list that by itself does not tell what is revoked. One that was stored
// before this was checked still counts for what it names.
func (l *list) checkComplete() error {
	if slices.ContainsFunc(l.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(deltaIndicator) }) {
		return fault.New(fault.Invalid, "delta CRLs are not supported; use the complete CRL of the CA")
	}
	if l.scopeFields()[onlyAttributes] {
		return fault.New(fault.Invalid, "the CRL covers only attribute certificates; use the CRL for the CA's public key certificates")
	}
	if l.scopeFields()[indirect] {
		return fault.New(fault.Invalid, "indirect CRLs are not supported; use the CRL issued by the CA itself")
	}
	bad := unknown(l.Extensions)
	for _, e := range l.RevokedCertificateEntries {
		bad = append(bad, unknown(e.Extensions)...)
	}
	if len(bad) > 0 {
		return fault.New(fault.Invalid, "the CRL has the unsupported critical extension %s", bad[0].Id)
	}
	return nil
}

func unknown(all []pkix.Extension) (bad []pkix.Extension) {
	for _, e := range all {
		if e.Critical && !slices.ContainsFunc(harmless, e.Id.Equal) {
			bad = append(bad, e)
		}
	}
	return bad
}

// The fields of an issuing distribution point (RFC 5280, 5.2.5).
const (
	pointName = iota
	onlyUsers
	onlyCAs
	onlyReasons
	indirect
	onlyAttributes
)

// scopeFields returns the fields of the scope that are present and not false. A malformed scope
// has the field indirect.
func (l *list) scopeFields() map[int]bool {
	var fields, field asn1.RawValue
	if _, err := asn1.Unmarshal(l.scope(), &fields); err != nil {
		return map[int]bool{indirect: len(l.scope()) > 0}
	}
	set := map[int]bool{}
	for rest := fields.Bytes; len(rest) > 0; {
		var err error
		if rest, err = asn1.Unmarshal(rest, &field); err != nil {
			return map[int]bool{indirect: true}
		}
		if field.Class == asn1.ClassContextSpecific && slices.ContainsFunc(field.Bytes, func(b byte) bool { return b != 0 }) {
			set[field.Tag] = true
		}
	}
	return set
}

// coverage says which revocations a partial list has, and is empty for a complete one.
func (l *list) coverage() string {
	var parts []string
	set := l.scopeFields()
	for field, text := range [...]string{
		pointName: "certificates that name its distribution point", onlyUsers: "end-entity certificates", onlyCAs: "CA certificates", onlyReasons: "some revocation reasons",
	} {
		if set[field] {
			parts = append(parts, text)
		}
	}
	return strings.Join(parts, ", and only ")
}
