package core

import (
	"crypto/sha256"
	"crypto/x509"
	"runtime"
	"sync"
	"weak"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// forwardedCertificates has weak pointers by the hash of a certificate's bytes. It keeps none
// alive, because callers choose them. Those of the cluster stay in the cache of authority.Holder.
var forwardedCertificates sync.Map

// forwardedCertificate returns the same value for each request of a client, as its connection
// would.
func forwardedCertificate(der []byte) (*x509.Certificate, error) {
	key := sha256.Sum256(der)
	if known, ok := forwardedCertificates.Load(key); ok {
		if cert := known.(weak.Pointer[x509.Certificate]).Value(); cert != nil {
			return cert, nil
		}
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "cannot parse a forwarded certificate")
	}
	pointer := weak.Make(cert)
	forwardedCertificates.Store(key, pointer)
	runtime.AddCleanup(cert, func(key [sha256.Size]byte) { forwardedCertificates.CompareAndDelete(key, pointer) }, key)
	return cert, nil
}
