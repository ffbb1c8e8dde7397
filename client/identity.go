package client

import (
	"slices"

	"github.com/conclave-secrets/conclave/crypto/ca"
)

// WatchIdentity returns a function that reports whether the client's token has been replaced since
// WatchIdentity was called. Without a token, the function compares the client certificate. A lease
// expires with the token or certificate that requested it, so its holder needs a new lease then.
// The renewal of an enrolled certificate is not a replacement.
func (c *Client) WatchIdentity() (replaced func() bool) {
	first := c.nodes.credential()
	return func() bool {
		now := c.nodes.credential()
		return now != "" && now != first
	}
}

// credential returns the current token or else the certificate, and "" if it cannot be read.
func (n *nodes) credential() string {
	token, err := n.currentToken()
	if err != nil || token != "" || n.config.Identity == nil {
		return token
	}
	identity, err := n.identity()
	if err != nil || len(identity.Certificate) == 0 {
		return ""
	}
	if n.config.Enrollment != "" && identity.Leaf != nil { // a renewal keeps the leases
		return ca.Lineage(ca.Serial(identity.Leaf))
	}
	return string(identity.Certificate[0])
}

// RefreshCertificate closes the connections that were opened with an older certificate than the one
// that Config.Identity returns now. Otherwise a connection keeps its certificate until a node
// rejects it. Requests in progress are repeated under the new identity, so a write among them can
// take effect twice.
func (c *Client) RefreshCertificate() {
	for _, n := range append(c.nodes.pair.connections(), c.nodes) {
		n.refreshCertificate()
	}
}

func (n *nodes) refreshCertificate() {
	n.mu.Lock()
	all := slices.Concat(n.list, n.extra)
	n.mu.Unlock()
	for _, m := range all {
		if m.ready() { // a handshake in progress must not be interrupted
			n.renew(&m.link)
		}
	}
}
