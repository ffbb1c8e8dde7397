package outbound

import (
	"net/netip"
	"slices"
	"strings"
)

// hosts is a list of names, wildcards such as *.example.com, and address ranges.
type hosts struct {
	names  []string
	ranges []netip.Prefix
}

func canonical(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// isName rejects what a proxy could take for an address, such as 0x7f.1.
func isName(name string) bool {
	labels := strings.Split(name, ".")
	return !slices.Contains(labels, "") && labels[len(labels)-1][0] >= 'a' && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") == ""
}

func (h *hosts) addName(entry string) bool {
	if entry = canonical(entry); !isName(strings.TrimPrefix(entry, "*.")) {
		return false
	}
	h.names = append(h.names, entry)
	return true
}

func (h *hosts) addRange(entry string) bool {
	block, _ := netip.ParsePrefix(entry)
	if ip, err := netip.ParseAddr(entry); err == nil {
		block = netip.PrefixFrom(ip, ip.BitLen())
	}
	if block.IsValid() {
		h.ranges = append(h.ranges, block)
	}
	return block.IsValid()
}

func (h *hosts) hasName(name string) bool {
	name = canonical(name)
	return isName(name) && slices.ContainsFunc(h.names, func(entry string) bool {
		return entry == name || entry[0] == '*' && strings.HasSuffix(name, entry[1:])
	})
}

func (h *hosts) hasAddress(ip netip.Addr) bool {
	return slices.ContainsFunc(h.ranges, func(block netip.Prefix) bool { return block.Contains(ip) })
}
