package auth

import (
	"slices"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// CheckNetworks refuses what is no network, and names the field that it stands in.
func CheckNetworks(field string, cidrs []string) error {
	for _, s := range cidrs {
		if _, err := engine.Network(s); err != nil {
			return fault.New(fault.Invalid, "%s must be CIDR blocks such as 10.0.0.0/8 or 2001:db8::/32", field)
		}
	}
	return nil
}

// Networks writes addresses as networks, as tokens want them.
func Networks(cidrs []string) (networks []string) {
	for _, s := range cidrs {
		if p, err := engine.Network(s); err == nil {
			networks = append(networks, p.String())
		}
	}
	return networks
}

// Reaches reports whether a request comes from one of the networks. An empty list allows every
// address.
func Reaches(call *engine.Call, cidrs []string) bool {
	call.NoteNetworks(cidrs)
	return len(cidrs) == 0 || engine.InNetworks(cidrs, call.Remote)
}

// Narrower reports whether each of the networks lies in one of the wide ones. Without wide ones it
// does.
func Narrower(cidrs, wide []string) bool {
	for _, s := range cidrs {
		p, err := engine.Network(s)
		if err != nil || len(wide) > 0 && !slices.ContainsFunc(wide, func(s string) bool {
			w, err := engine.Network(s)
			return err == nil && w.Bits() <= p.Bits() && w.Contains(p.Addr())
		}) {
			return false
		}
	}
	return true
}
