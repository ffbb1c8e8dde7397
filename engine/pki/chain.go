package pki

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
)

// maxChain limits a chain, which cross-signing can make as long as the list of issuers.
const maxChain = 16

// link gives each issuer its name, key, parent and chain, and marks it if its parent has revoked
// it.
func (c catalog) link(call *engine.Call) error {
	all, err := c.load(call)
	if err != nil {
		return err
	}
	parents := map[*Issuer]string{}
	for _, i := range all {
		if parents[i] = i.ParentCaId; i.ParentCaId == "" {
			if parent := signerOf(all, i.Cert); parent != nil {
				parents[i] = parent.CA
			}
		}
	}
	// Of the certificates of one CA, a chain prefers the root, and then the one that lasts longest.
	preferred := slices.Clone(all)
	slices.SortStableFunc(preferred, func(a, b *Issuer) int {
		return cmp.Or(before(parents[a] == a.CA, parents[b] == b.CA), b.Cert.NotAfter.Compare(a.Cert.NotAfter))
	})
	for n, i := range all {
		record, e := i.edit(), c.Issuers[n]
		record.Name, record.KeyId, record.ParentCaId, record.Chain = e.Name, c.keyFor(e.Fingerprint).GetId(), parents[i], nil
		for _, above := range chainOf(i, preferred, parents)[1:] {
			record.Chain = append(record.Chain, above.Certificate)
		}
		if record.RevokedAt == 0 && parents[i] != "" {
			r, revoked, err := LookupRevocation(call.Tx, parents[i], Serial(i.Cert.SerialNumber))
			if err != nil {
				return err
			}
			if revoked {
				record.RevokedAt = r.At.Unix()
			}
		}
		if !proto.Equal(record, i.edit()) {
			if err := storeIssuer(call.Tx, record, i.Cert); err != nil {
				return err
			}
		}
	}
	return nil
}

// before sorts true before false.
func before(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// chainOf returns the issuer, its parents, their parents, and so on. It omits revoked and retired
// parents that have a valid equivalent.
func chainOf(i *Issuer, all []*Issuer, parents map[*Issuer]string) []*Issuer {
	chain := []*Issuer{i}
	if manual := i.Settings.GetManualChain(); len(manual) > 0 {
		for _, id := range manual[1:] {
			if n := slices.IndexFunc(all, func(o *Issuer) bool { return o.Id == id }); n >= 0 {
				chain = append(chain, all[n])
			}
		}
		return chain
	}
	replaced := func(o *Issuer) bool {
		return (o.RevokedAt != 0 || o.Retired) && slices.ContainsFunc(all, func(e *Issuer) bool { return e.CA == o.CA && e.RevokedAt == 0 && !e.Retired })
	}
	for n := 0; n < len(chain); n++ {
		for _, o := range all {
			if o.CA == parents[chain[n]] && len(chain) < maxChain && !slices.Contains(chain, o) && !replaced(o) {
				chain = append(chain, o)
			}
		}
	}
	return chain
}
