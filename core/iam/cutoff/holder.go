package cutoff

import (
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// HolderOf returns what an engine stores of a caller, who may be nil.
func HolderOf(root *state.View, c *access.Caller) engine.Holder {
	if c == nil {
		return engine.Holder{}
	}
	w := WhoIs(root, c)
	h := engine.Holder{
		Kind: c.Kind, Name: c.Name, ID: c.ID, Namespace: c.Namespace, Alias: w.Certificate, Source: token.SourceOf(c.Token.GetPath()),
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

// AdmitSponsored judges an anonymous call as if it came from a child token of the sponsor.
func (g *Gate) AdmitSponsored(c Call, sponsor engine.Holder) error {
	t, err := g.table(c.View)
	if err != nil || !t.concerns(nil) {
		return err
	}
	j, err := g.judgementOf(t, c)
	if err != nil {
		return err
	}
	w := WhoHolds(sponsor)
	if home, open := j.root.In(sponsor.Namespace); open && sponsor.Entity != "" {
		caller, err := g.tokens.CallerBy(home.Begin(false), &peerv1.TokenRecord{EntityId: sponsor.Entity}, "", "")
		if err != nil && !fault.Is(err, fault.Denied) { // its policies do not matter here
			return err
		}
		w.Entity = caller.Entity
	}
	if sponsor.Kind != "" {
		j.chain = append(j.chain, w)
	}
	if err := g.addParents(j, sponsor.Namespace, sponsor.Parents); err != nil {
		return err
	}
	return j.verdict()
}
