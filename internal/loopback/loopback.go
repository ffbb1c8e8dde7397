// Package loopback decides which servers need no TLS, because their traffic stays on this machine.
package loopback

import "net/netip"

// Is reports whether a host is localhost or a loopback address. It resolves no name, because the
// result could change after a setting is stored.
func Is(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
