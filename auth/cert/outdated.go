package cert

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// outdatedPrefix has a record for each CRL whose latest version was lost. The description in its
// index is issuerDigest. Writing or deleting the CRL removes it.
const outdatedPrefix = "outdated/"

func issuerDigest(name []byte) string {
	sum := sha256.Sum256(name)
	return hex.EncodeToString(sum[:16])
}

// reapply handles a lost write of a CRL, as "crls/NAME" or "crls/NAME DIGEST".
func reapply(ctx context.Context, call *engine.Call) (note string, err error) {
	rest, isCRL := strings.CutPrefix(call.Path, crlPrefix)
	name, issuer, _ := strings.Cut(rest, " ")
	if !isCRL || engine.CheckItemName(name) != nil {
		return "", nil
	}
	if issuer == "" {
		record, _, err := engine.Load(call.Tx, crlPrefix+name, new(conclavev1.CertCRL))
		if err != nil {
			return "", err
		}
		if l, err := parseList([]byte(record.GetCrl())); err == nil {
			issuer = issuerDigest(l.RawIssuer)
		}
	}
	if issuer == "" {
		return crlPrefix + name + " lacks a lost update, so revoked certificates can log in: write the current CRL", nil
	}
	call.Tx.Put(outdatedPrefix+name, &engine.Record{Index: engine.Index{Description: issuer}})
	return crlPrefix + name + " lacks a lost update: its CA's certificates are rejected until you write the current CRL", newEdition(ctx, call)
}

// checkCurrent rejects a certificate that a lost CRL may have revoked.
func checkCurrent(tx engine.Tx, c *x509.Certificate) error {
	for _, x := range tx.Scan(outdatedPrefix, "") {
		if x.Description == issuerDigest(c.RawIssuer) {
			return fault.New(fault.Unauthenticated, "the CRL of the certificate's CA is outdated after a restore or failover; an operator must write the current one")
		}
	}
	return nil
}

// changedCRL is for each write and deletion of a CRL.
func changedCRL(ctx context.Context, call *engine.Call) error {
	_, outdated, err := call.Tx.Get(outdatedPrefix + call.Path)
	if outdated {
		call.Tx.Delete(outdatedPrefix + call.Path)
	}
	return cmp.Or(err, newEdition(ctx, call))
}
