package readers

import (
	"net/netip"
	"strings"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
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
	// The lineage of a person's login or certificate names who invited them.
	isPersonalCertificate := c.Token == nil && c.Entity != nil && c.IsRoot()
	if !c.Token.GetPerson() && !isPersonalCertificate {
		who.Creators = c.Creators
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

var instanceName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$`)

// CheckInstance validates the ID of an instance.
func CheckInstance(id string) error {
	if !instanceName.MatchString(id) {
		return fault.New(fault.Invalid, "invalid instance: use up to 128 letters, digits and the characters . _ / -")
	}
	return nil
}

// rename replaces the address in the ID of an instance with a name, and returns the reader as it
// was. Without a name, it returns nil.
func rename(x *peerv1.Reader, name string) (*peerv1.Reader, error) {
	switch {
	case name == "":
		return nil, nil
	case x.Kind != Instance:
		return nil, fault.New(fault.Invalid, "instance is only for callers that authenticate without a login; give each instance its own token or certificate")
	}
	unnamed := proto.CloneOf(x)
	x.Id = namedID(x.Id, name)
	return unnamed, CheckInstance(name)
}

// namedID cannot be mistaken for an ID with an address.
func namedID(id, name string) string { return callerOf(id) + "@name:" + name }

func callerOf(id string) string {
	id, _, _ = strings.Cut(id, "@")
	return id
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
