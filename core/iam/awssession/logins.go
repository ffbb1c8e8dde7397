package awssession

import (
	"crypto/sha256"
	"fmt"
	"net/netip"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// boto3 logs in before every request. Each new token would count as another reader of a secret, so
// a node reuses the token of an identical login within the same minute. It keeps only the session
// token, which is encrypted.

// LoginID identifies a login by its namespace, client address, role and JWT.
type LoginID [sha256.Size]byte

// NewLoginID returns the ID of a login.
func NewLoginID(namespace, remote string, login *conclavev1.LoginRequest) LoginID {
	from, _ := netip.ParseAddrPort(remote)
	return sha256.Sum256(fmt.Appendf(nil, "%q %s %q %s", namespace, from.Addr(), login.Path, login.Input))
}

func (s *Store) minute() int64 { return s.host.Node().Now().Unix() / 60 }

// RememberLogin keeps the session token that a login has resulted in.
func (s *Store) RememberLogin(id LoginID, sessionToken string) {
	s.logins.Put(id, s.minute(), sessionToken)
}

// RecentLogin returns the session token of an identical login.
func (s *Store) RecentLogin(id LoginID) (sessionToken string, ok bool) {
	return s.logins.Get(id, s.minute())
}
