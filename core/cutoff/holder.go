package cutoff

import (
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// HolderOf returns what an engine stores of a caller, who may be nil.
func HolderOf(root *state.View, c *access.Caller) engine.Holder {
	if c == nil {
		return engine.Holder{}
	}
	w := WhoIs(root, c)
	h := engine.Holder{
		Kind: c.Kind, Name: c.Name, ID: c.ID, Namespace: c.Namespace, Alias: w.Certificate,
		Origin: w.Origin, FirstSerial: w.Serial, Parents: c.Parents, TokenAddress: w.Created,
	}
	if c.Entity == nil {
		return h
	}
	h.Entity, h.EntityName = c.Entity.ID, c.Entity.Subject.Entity.Name
	aliases, matches := c.Entity.Subject.Aliases, 0
	for _, alias := range aliases {
		if len(aliases) == 1 || alias.Mount == c.Token.GetLogin().GetAccessor() {
			h.Alias = alias.Name
			matches++
		}
	}
	if matches > 1 { // merged entities
		h.Alias = ""
	}
	return h
}

// WhoHolds reverses HolderOf, except for Who.Entity, which the caller looks up by Holder.Entity.
func WhoHolds(h engine.Holder) Who {
	w := Who{Namespace: h.Namespace, ID: h.ID, Origin: h.Origin, Serial: h.FirstSerial, Created: h.TokenAddress, From: h.Address}
	if h.FirstSerial != "" {
		w.Certificate = h.Name
	}
	return w
}
