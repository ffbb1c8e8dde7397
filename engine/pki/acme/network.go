package acme

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/testguard"
)

// network decides where challenges connect to. The client chooses the names, so every address is
// checked after it was resolved, also for each redirect.
type network struct {
	// resolver is invalid for that of the machine.
	resolver            netip.AddrPort
	permitted, excluded []netip.Prefix
	tenant              bool
}

func networkOf(c *conclavev1.ACMEConfig, tenant bool) (n *network, err error) {
	n = &network{tenant: tenant}
	if c.DnsResolver != "" {
		if n.resolver, err = netip.ParseAddrPort(c.DnsResolver); err != nil || n.resolver.Port() == 0 {
			return nil, fault.New(fault.Invalid, "dns_resolver must be an IP address with a port, such as 10.0.0.2:53")
		}
	}
	if n.permitted, err = parseRanges(c.ChallengePermittedIpRanges); err == nil {
		n.excluded, err = parseRanges(c.ChallengeExcludedIpRanges)
	}
	return n, err
}

func parseRanges(list []string) (ranges []netip.Prefix, err error) {
	for _, text := range list {
		p, err := engine.Network(text)
		if err != nil || !p.IsValid() || p.Addr().Is4In6() || len(list) > maxListItems {
			return nil, fault.New(fault.Invalid, "the IP ranges of challenges must be at most %d IP addresses or CIDR blocks, such as 10.0.0.0/8", maxListItems)
		}
		ranges = append(ranges, p)
	}
	return ranges, nil
}

func (n *network) dns() *net.Resolver {
	if !n.resolver.IsValid() {
		return testguard.Resolver()
	}
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, protocol, _ string) (net.Conn, error) {
		return outbound.Terms{Loopback: !n.tenant}.Dial(ctx, protocol, n.resolver.String())
	}}
}

// terms returns false for an address that the configuration rules out. A wide range such as
// 0.0.0.0/0 does not permit loopback.
func (n *network) terms(ip netip.Addr) (outbound.Terms, bool) {
	contains := func(p netip.Prefix) bool { return p.Contains(ip) }
	loopback := slices.ContainsFunc(n.permitted, func(p netip.Prefix) bool { return p.Contains(ip) && p.Addr().IsLoopback() })
	return outbound.Terms{Loopback: loopback && !n.tenant},
		!slices.ContainsFunc(n.excluded, contains) && (len(n.permitted) == 0 || slices.ContainsFunc(n.permitted, contains))
}

func failed(kind, format string, args ...any) *problem {
	return reject(http.StatusBadRequest, kind, format, args...)
}

// lookupFailure omits the text of the error, which has the address of the DNS server.
func lookupFailure(err error, records string) *problem {
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
		return failed("dns", "DNS has no %s", records)
	}
	return failed("dns", "the DNS query for the %s failed or timed out", records)
}

// dialTimeout leaves time for a name's other addresses, such as IPv4 after a broken IPv6 route.
const dialTimeout = 3 * time.Second

// dial connects to the first address of a host that is allowed and reachable.
func (n *network) dial(ctx context.Context, _, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if _, err := netip.ParseAddr(host); err != nil && host != "" && host[len(host)-1] != '.' {
		host += "." // or the machine's search domains would apply
	}
	ips, err := n.dns().LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, lookupFailure(err, "A or AAAA record for the host")
	}
	failure := failed("connection", "no address of the host is allowed for challenges; see challenge_permitted_ip_ranges and challenge_excluded_ip_ranges in config/acme")
	for _, ip := range ips {
		ip = ip.Unmap().WithZone("")
		terms, allowed := n.terms(ip)
		if !allowed {
			continue
		}
		soon, cancel := context.WithTimeout(ctx, dialTimeout)
		conn, err := terms.DialResolved(soon, host, ip, port)
		cancel()
		if err == nil {
			return conn, nil
		}
		if !fault.Is(err, fault.Invalid) {
			failure = failed("connection", "cannot connect to port %s of the host", port)
		}
	}
	return nil, failure
}
