package client

import "time"

// LetTimePass makes all failures of nodes, probes and answers of DNS old ones.
func (c *Client) LetTimePass() {
	n := c.nodes
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, m := range n.list {
		m.failed, m.asked = time.Time{}, time.Time{}
	}
	n.lookedUp = time.Time{}
	n.due.Store(0)
}

// Addresses returns those of the nodes that the client knows now.
func (c *Client) Addresses() (addresses []string) {
	for _, m := range c.nodes.all() {
		addresses = append(addresses, m.address)
	}
	return addresses
}
