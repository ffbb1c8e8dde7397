package readers

import (
	"net/netip"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// describe keeps what selects a caller after its token is gone. The view is any of the state.
func describe(v *state.View, c *access.Caller, from netip.Addr) *peerv1.Author {
	who := &peerv1.Author{Namespace: c.Namespace, Origin: c.Origin, Parents: c.Parents, Created: c.Token.GetAddress(), From: from.Unmap().AsSlice()}
	if c.Token == nil {
		who.Origin = c.Certifier
	}
	if c.Entity != nil {
		who.EntityId = c.Entity.ID
	}
	if root, open := v.In(""); open && access.IsCertificate(c.Record) {
		who.Certificate, who.Serial = c.Name, access.FirstSerial(c.Record, root.Index(c.Record))
	}
	return who
}

// batchExpiry is 0 for other callers.
func batchExpiry(c *access.Caller) int64 {
	if c.Record != "" {
		return 0
	}
	return c.Token.GetExpires()
}

// isInstance reports whether a caller proves with each call who it is, and has nothing of its own.
func isInstance(who *access.Caller) bool { return who.Record == "" && who.Token == nil }

func addressOf(who *access.Caller, remote string) netip.Addr {
	if !isInstance(who) {
		return netip.Addr{}
	}
	at, _ := netip.ParseAddrPort(remote)
	return at.Addr().Unmap()
}

func idOf(id string, address netip.Addr) string {
	if !address.IsValid() {
		return id
	}
	return id + "@" + address.String()
}

// kindOf tells people from programs. The view is any of the state.
func (s *Store) kindOf(v *state.View, who *access.Caller) string {
	switch {
	case isInstance(who):
		return Instance
	case who.IsRoot():
		return Person
	case access.IsCertificate(who.Record):
		return Certificate
	}
	if home, ok := v.In(who.Namespace); ok {
		all := func(*engine.Route) bool { return true }
		if t, found := s.mounts.Resolve(home, engine.Write, who.Token.GetPath(), all); found && t.Route.People {
			return Person
		}
	}
	return Token
}
