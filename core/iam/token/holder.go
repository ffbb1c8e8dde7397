package token

import (
	"cmp"
	"math"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Holder is the caller that owns a lease. It is stored in the index of the lease.
type Holder struct {
	// Name comes from state.View.Holder. It identifies a token or certificate, the parent of a
	// batch token, or the entity of a caller without a token.
	Name string
	// Origin is the record of the role or user of a caller that has no record.
	Origin string
	// Chain is the access.Caller.Chain of a caller that has no record.
	Chain string
}

// HolderOf decodes the index of a lease.
func HolderOf(x *engine.Index) Holder { return Holder{x.Owner, x.Environment, x.Description} }

// Encode returns the index of a lease. Package state finds a holder's leases by Owner.
func (h Holder) Encode(expires int64) engine.Index {
	return engine.Index{Owner: h.Name, Environment: h.Origin, Description: h.Chain, Expires: expires}
}

// Holder returns who a caller is as a holder, and when that ends by time alone, 0 when it does not.
// The view may be of any namespace.
func (s *Store) Holder(v *state.View, c *access.Caller) (h Holder, until int64) {
	home, _ := v.In(c.Namespace)
	switch {
	case c.Record != "":
		return Holder{Name: home.Holder(c.Record, state.HolderSelf)}, 0
	case c.Token != nil && len(c.Parents) > 0:
		h.Name = home.Holder(c.Parents[0], state.HolderParent)
	case c.Entity != nil:
		h.Name = home.Holder(identity.EntitiesPrefix+c.Entity.ID, state.HolderEntity)
	default:
		h.Name = home.Holder("", state.HolderSelf)
	}
	h.Origin, h.Chain = cmp.Or(c.Origin, c.Certifier), c.Chain
	return h, c.Token.GetExpires()
}

// Holds reports whether the holder of what was given or renewed at a position still stands. That of
// a sealed namespace does, as nobody can tell.
func (s *Store) Holds(v *state.View, h Holder, position uint64, now time.Time) bool {
	at, mark := state.RecordOf(h.Name)
	if mark == 0 {
		return false
	}
	home, open := v.In(at.Namespace)
	if !open {
		return true
	}
	isValid := func() bool {
		id, err := s.Caller(home, at.Path)
		return err != nil || id != nil && id.Stands(home, now)
	}
	switch {
	case mark == state.HolderSelf && at.Path != "":
		return isValid()
	case mark == state.HolderParent && !letGo(home, at.Path) && !isValid():
		return false
	case mark == state.HolderEntity && !identity.Exists(home, strings.TrimPrefix(at.Path, identity.EntitiesPrefix)):
		return false
	}
	if revoked, _ := s.isChainRevoked(home, h.Origin, h.Chain); revoked { // as above, an error revokes nothing
		return false
	}
	return h.Origin == "" || !s.ended(home, h.Origin, 0, position)
}

// HolderEnds returns when a holder or one of its parent tokens expires, without renewals and with
// as many as possible. Both times are Unix seconds, and math.MaxInt64 means never.
func (s *Store) HolderEnds(v *state.View, h Holder) (ends, latest int64, err error) {
	ends, latest = math.MaxInt64, math.MaxInt64
	at, mark := state.RecordOf(h.Name)
	home, open := v.In(at.Namespace)
	if !open || at.Path == "" || mark == state.HolderEntity {
		return ends, latest, nil
	}
	c, err := s.Caller(home, at.Path)
	if err != nil || c == nil {
		return ends, latest, err
	}
	for _, path := range append([]string{at.Path}, c.Parents...) {
		in, record := access.Parent(home, path)
		x := in.Index(record)
		if x == nil || x.Gone { // a parent that has let its tokens go
			break
		}
		if x.Expires == 0 {
			continue
		}
		owner, err := s.Caller(in, record)
		if err != nil {
			return 0, 0, err
		}
		last := x.Expires
		if owner != nil && owner.Token.GetRenewable() {
			last = cmp.Or(owner.Token.Latest, math.MaxInt64)
		}
		if access.IsCertificate(record) {
			cert, err := state.Read(in.Begin(false), record, new(conclavev1.Certificate))
			if err != nil {
				return 0, 0, err
			}
			if cert.RenewalTtlSeconds > 0 { // it is enrolled, and its renewals are the same holder
				last = math.MaxInt64
			}
		}
		ends, latest = min(ends, x.Expires), min(latest, last)
	}
	return ends, latest, nil
}

// GuardHolder makes a write depend on the record of a holder, on the role that they came by, and on
// their namespace being open.
func (s *Store) GuardHolder(tx *state.Tx, h Holder) {
	at, _ := state.RecordOf(h.Name)
	home, open := tx.View.In(at.Namespace)
	if !open {
		return
	}
	if at.Path != "" {
		tx.In(home).Guard(at.Path)
	}
	if h.Origin != "" {
		tx.In(home).GuardRights()
	}
	for above, inside := home.Above(); inside; above, inside = home.Above() {
		tx.In(above).Guard(state.KeysPrefix + home.Namespace())
		home = above
	}
}
