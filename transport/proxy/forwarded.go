package proxy

import (
	"net/netip"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// ForwardedFor says whose X-Forwarded-For header is read. The zero value trusts nobody.
type ForwardedFor struct {
	Trusted Trusted
	// HopSkips is the number of addresses at the end of the header that belong to further proxies.
	HopSkips int
}

// Client returns the client's address for a request from remote with these X-Forwarded-For lines.
// Addresses are counted from the end, because the client can write what comes before its own. The
// port is 0 if the header names none.
func (f ForwardedFor) Client(remote string, lines []string) (string, error) {
	if len(lines) == 0 || !f.Trusted.Has(remote) {
		return remote, nil
	}
	hops := strings.Split(strings.Join(lines, ","), ",")
	if len(hops) <= f.HopSkips {
		return "", fault.New(fault.Invalid, "the X-Forwarded-For header has too few addresses; check x_forwarded_for_hop_skips in the node configuration")
	}
	hop := strings.TrimSpace(hops[len(hops)-1-f.HopSkips])
	if strings.HasSuffix(hop, "]") {
		hop += ":0"
	}
	client, err := netip.ParseAddrPort(hop)
	if err != nil {
		var ip netip.Addr
		ip, err = netip.ParseAddr(hop)
		client = netip.AddrPortFrom(ip, 0)
	}
	if err != nil || client.Addr().Zone() != "" {
		return "", fault.New(fault.Invalid, "the client address in the X-Forwarded-For header is not an IP address; check the proxy's configuration")
	}
	return netip.AddrPortFrom(client.Addr().Unmap(), client.Port()).String(), nil
}
