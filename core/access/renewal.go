package access

import (
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// RenewalsPrefix begins the records of renewed certificates, SERIAL/FINGERPRINT as below
// CertificatesPrefix. Index.Owner is the record of the first certificate, which represents the
// caller. Whatever names that record therefore applies to all renewals
// (docs/internals/design/access.md#certificate-renewal).
const RenewalsPrefix = "core/certificate-renewals/"

// CertificateRecord returns the record that represents the holder of the certificate at a path
// below CertificatesPrefix.
func CertificateRecord(root *state.View, path string) string {
	if root.RevisionOf(path) != 0 {
		return path
	}
	if x := root.Index(RenewalsPrefix + path[len(CertificatesPrefix):]); x != nil {
		return x.Owner
	}
	return path
}

// FirstOf returns the serial number of the first certificate if serial is that of one of its
// renewals, valid or not, and otherwise serial. The record of a renewed certificate counts its
// renewals in Index.Version.
func FirstOf(root *state.View, serial string) string {
	if lineage := ca.Lineage(serial); lineage != serial {
		for record, x := range root.Scan(CertificatesPrefix+lineage, "") {
			if x.Version > 0 {
				return FirstSerial(record, nil)
			}
		}
	}
	return serial
}
