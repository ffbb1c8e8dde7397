package pki

import (
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// redate repairs what a clock that was ahead has left. Clients reject a CRL whose period or newest
// entry is in the future. The maintenance that follows renews the intermediates.
func redate(call *engine.Call) error {
	limit, redated := call.Now.Add(backdate), 0
	for path, x := range call.Tx.Scan(revokedPrefix, "") {
		serial, ca, _ := strings.Cut(path[len(revokedPrefix):], "/")
		if r := revocationOf(ca, serial, x); r.At.After(limit) {
			r.At = call.Now
			if err := storeRevocation(call, &r); err != nil {
				return err
			}
			if redated++; redated == redateBatch {
				break
			}
		}
	}
	p, err := loadPeriod(call.Tx)
	if err != nil || redated == 0 && p.Started <= limit.Unix() {
		return err
	}
	tidy, err := loadTidy(call.Tx)
	if err == nil && tidy.Started > limit.Unix() {
		tidy.Started = call.Now.Unix()
		err = engine.Store(call.Tx, tidyPath, tidy)
	}
	if err != nil {
		return err
	}
	return RenewCRLs(call)
}

// redateBatch is how many revocations one transaction rewrites, each with its certificate.
const redateBatch = 100

// renewedInFuture reports whether an automatic renewal has made a certificate that is not valid
// yet.
func (i *Issuer) renewedInFuture(now time.Time) bool {
	return i.LifetimeSeconds != 0 && i.Cert.NotBefore.After(now)
}
