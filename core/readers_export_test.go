package core

import "github.com/conclave-secrets/conclave/engine"

// Reveals returns what makes core note who reads versioned secrets, so that a benchmark can do
// without it.
func (c *Core) Reveals() **engine.Credential {
	for i, r := range c.mounts.Engines["kv"].Routes {
		if r.Reveals != nil {
			return &c.mounts.Engines["kv"].Routes[i].Reveals
		}
	}
	return nil
}
