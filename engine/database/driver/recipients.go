package driver

import (
	"cmp"
	"crypto/tls"
	"net"

	"github.com/conclave-secrets/conclave/internal/loopback"
)

// Recipients are the servers that get the password of a connection, by host:port, with the TLS that
// they prove themselves by. Nil stands for a connection that may have none.
type Recipients map[string]*tls.Config

// Within reports whether all who may get the password by r could have it before.
func (r Recipients) Within(before Recipients) bool {
	for address, now := range r {
		was, known := before[address]
		if !known || !anybody(was) && !strictAs(address, now, was) {
			return false
		}
	}
	return true
}

// HasRemote reports whether one of the servers is on another machine.
func (r Recipients) HasRemote() bool {
	for address := range r {
		if host, _, _ := net.SplitHostPort(address); !loopback.Is(host) {
			return true
		}
	}
	return false
}

// anybody reports whether whoever answers at an address gets the password.
func anybody(c *tls.Config) bool { return c == nil || c.InsecureSkipVerify && !anyName(c) }

// anyName reports whether the authority counts alone, as by PostgreSQL's sslmode=verify-ca.
func anyName(c *tls.Config) bool {
	return c.InsecureSkipVerify && (c.VerifyConnection != nil || c.VerifyPeerCertificate != nil)
}

func strictAs(address string, now, was *tls.Config) bool {
	host, _, _ := net.SplitHostPort(address)
	return !anybody(now) && now.RootCAs.Equal(was.RootCAs) &&
		(anyName(was) || !anyName(now) && cmp.Or(now.ServerName, host) == cmp.Or(was.ServerName, host))
}
