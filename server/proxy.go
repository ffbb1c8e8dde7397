package server

import (
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/transport/proxy"
)

// proxies is the checked form of Proxy. The zero value trusts nobody.
type proxies struct {
	forwardedFor proxy.ForwardedFor
	protocol     map[string]proxy.Trusted // by the name of the port
}

func (p *Proxy) check() (checked proxies, problems []error) {
	if p == nil {
		return checked, nil
	}
	add := func(format string, args ...any) {
		problems = append(problems, fmt.Errorf("listen.proxy."+format, args...))
	}
	networks := func(name string, list []string) (all proxy.Trusted) {
		for _, text := range list {
			network, err := engine.Network(text)
			if err != nil {
				add("%s: %q is not an IP address or CIDR block", name, text)
			}
			all = append(all, network)
		}
		return all
	}
	checked.forwardedFor = proxy.ForwardedFor{Trusted: networks("x_forwarded_for_authorized_addrs", p.ForwardedForAddrs), HopSkips: p.ForwardedForHopSkips}
	if p.ForwardedForHopSkips < 0 {
		add("x_forwarded_for_hop_skips must not be negative")
	}
	trusted, ports, known := networks("proxy_protocol_authorized_addrs", p.ProtocolAddrs), p.ProtocolPorts, []string{"http", "api"}
	if ports == nil {
		ports = known
	}
	checked.protocol = map[string]proxy.Trusted{}
	for _, port := range ports {
		if !slices.Contains(known, port) {
			add(`proxy_protocol_ports: %q is not "http" or "api"`, port)
		}
		checked.protocol[port] = trusted
	}
	return checked, problems
}

// Warnings lists settings that are valid, but unsafe or without effect.
func (c *Config) Warnings() (warnings []string) {
	if s := c.ownCertificate(); s != nil && len(s.Names) == 0 {
		warnings = append(warnings, noTLSNames)
	}
	if c.Listen == nil || c.Listen.Proxy == nil {
		return warnings
	}
	check := func(name string, list []string) {
		for _, text := range list {
			if network, err := engine.Network(text); err == nil && network.Bits() == 0 {
				warnings = append(warnings, fmt.Sprintf("listen.proxy.%s: %q lets every client choose its address, which defeats CIDR bindings; list only the proxies", name, text))
			}
		}
	}
	check("x_forwarded_for_authorized_addrs", c.Listen.Proxy.ForwardedForAddrs)
	check("proxy_protocol_authorized_addrs", c.Listen.Proxy.ProtocolAddrs)
	return warnings
}

func (p proxies) listen(port string, l net.Listener, logger *slog.Logger) net.Listener {
	return proxy.Listen(l, p.protocol[port], logger)
}
