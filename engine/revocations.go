package engine

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Revocation is an entry of a revocation list, such as a CRL or a KRL.
type Revocation struct {
	// Issuer identifies the list in the engine's own terms, and can be empty. Serial is in
	// canonical form. Neither contains spaces.
	Issuer, Serial string
	// Expires is when the certificate expires. The zero time means that this is unknown.
	Expires time.Time
	// Reason is a reason code of RFC 5280, section 5.3.1.
	Reason int
}

// String returns the issuer, the serial number, the expiration in Unix seconds (0 if it is unknown)
// and the reason code:
//
//	5d41402abc4b2a76 3a:f1:09 1798761600 1
func (r Revocation) String() string {
	return fmt.Sprintf("%s %s %d %d", r.Issuer, r.Serial, max(r.Expires.Unix(), 0), r.Reason)
}

// ParseRevocation is the inverse of Revocation.String.
func ParseRevocation(line string) (r Revocation, ok bool) {
	fields := strings.Split(line, " ")
	if len(fields) != 4 || fields[1] == "" {
		return r, false
	}
	expires, badTime := strconv.ParseUint(fields[2], 10, 40)
	reason, badReason := strconv.ParseUint(fields[3], 10, 4)
	return Revocation{fields[0], fields[1], UnixTime(int64(expires)), int(reason)}, badTime == nil && badReason == nil
}

// FactRevoked is the fact of AuditRevoked. It has one Revocation on each line.
const FactRevoked = "revoked"

// AuditRevoked adds a revocation to the audit record of the response, from which a restore can
// replay it. Unlike Audit, it drops nothing.
func (c *Call) AuditRevoked(r Revocation) {
	if i := slices.IndexFunc(c.Facts, func(f Fact) bool { return f.Name == FactRevoked }); i >= 0 {
		c.Facts[i].Value += "\n" + r.String()
		return
	}
	c.Facts = append(c.Facts, Fact{FactRevoked, r.String()})
}

// RevocationHold returns an error while the mount may lack revocations that a restore or a forced
// promotion has lost. The engine then publishes no revocation list and calls no certificate good.
func (c *Call) RevocationHold() error {
	if c.Options.RevocationHold == nil {
		return nil
	}
	return c.Options.RevocationHold(c.Tx)
}
