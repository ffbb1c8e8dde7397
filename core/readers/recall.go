package readers

import (
	"net/netip"
	"strconv"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/token"
	"github.com/conclave-secrets/conclave/engine"
)

// recalled is how much of the audit log a node reads after it was unsealed: some 30,000 reads. It
// hands over what it has seen every few seconds, so that only the last ones can be missing.
const recalled = 16 << 20

// recall completes from the audit log what the node had seen and not handed over when it crashed or
// was sealed. The leader writes nothing for what it knows.
func (s *Store) recall() {
	asked := map[string]uint32{} // versions, by the ids of their requests
	err := s.log.Recent(recalled, func(r *audit.Record) {
		if r.Verb != string(engine.Read) || r.Decision != "allowed" || r.Error != "" {
			return
		}
		for _, f := range r.Fields {
			if f.Name == "token" { // the answer was wrapped
				return
			}
			if n, err := strconv.ParseUint(f.Value, 10, 32); f.Name == "version" && err == nil {
				asked[r.ID] = uint32(n)
			}
		}
		if r.Kind == audit.Response {
			s.recollect(r, asked[r.ID])
			delete(asked, r.ID)
		}
	})
	if err != nil {
		s.host.Logger().Warn("cannot recover earlier readers of secrets from the audit log", "cause", err)
	}
}

// recollect notes the reader of whom a record tells.
func (s *Store) recollect(r *audit.Record, version uint32) {
	done, err := s.host.Use()
	if err != nil {
		return
	}
	defer done()
	root, err := s.host.View()
	if err != nil {
		return
	}
	at, err := state.Within(root, r.Namespace)
	if err != nil || at.Closed != nil {
		return
	}
	v := at.View()
	t, found := s.mounts.Resolve(v, engine.Read, r.Path, func(r *engine.Route) bool { return r.Reveals != nil })
	if !found {
		return
	}
	secret := t.Mount.Prefix + t.Route.Reveals.Record + t.Rest
	x, changed := v.Index(secret), v.RevisionOf(secret)
	if x == nil {
		return
	}
	// The log does not tell which version is the newest one. If the secret has changed since, the
	// reader counts as one that has an older version.
	var made uint64
	if seen, err := strconv.ParseUint(r.Revision, 10, 64); err == nil && seen >= changed {
		if t.Route.Reveals.Version == nil {
			made = v.PositionOf(secret)
		} else if version == 0 {
			version = x.Version
		}
	}
	if isPending(v, secret, version) {
		version = 0
	}
	kind, address := s.kindNamed(at, r)
	// The log has the time of the machine, which may be ahead of the cluster's.
	when := min(r.Time.Unix(), s.host.Node().Now().Unix())
	k := key{t.Namespace, t.Mount.Prefix, t.Rest, r.Identity.ID, address}
	s.seen.of(k.id).recall(&k, &sighting{
		secret: secret, kind: kind, name: r.Identity.Name, version: version, made: made, first: when, last: when, fresh: true, recalled: true,
	})
}

// kindNamed is kindOf for who stands in an audit record. Of a token that has ended nobody knows
// whether it was a person's.
func (s *Store) kindNamed(at *state.Chain, r *audit.Record) (kind string, address netip.Addr) {
	switch r.Identity.Kind {
	case "token":
		for _, v := range at.Views {
			if who, err := s.tokens.Caller(v, token.Prefix+r.Identity.ID); err == nil && who != nil {
				return s.kindOf(v, who), address
			}
		}
		return Token, address
	case "batch token":
		return Token, address
	case "certificate":
		for record := range at.Views[0].Scan(access.CertificatesPrefix+r.Identity.ID, "") {
			if who, err := s.tokens.Caller(at.Views[0], record); err == nil && who != nil {
				return s.kindOf(at.Views[0], who), address
			}
		}
		return Certificate, address
	}
	from, _ := netip.ParseAddrPort(r.Remote)
	return Instance, from.Addr().Unmap()
}

// recall notes a sighting of the past, unless the reader has come again since.
func (s *shard) recall(k *key, x *sighting) {
	s.mu.Lock()
	known := s.seen[*k]
	s.mu.Unlock()
	if known == nil || known.recalled {
		s.note(k, x)
	}
}
