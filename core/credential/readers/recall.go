package readers

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// recalled is how much of the audit log a node reads after it was unsealed: some 30,000 reads. It
// hands over what it has seen every few seconds, so that only the last ones can be missing.
const recalled = 16 << 20

// busy is a number of records that may fill recalled. If they span less than two handovers, earlier
// reads may be missing.
const busy = 10_000

// clockError allows for a change of leader between a read and its recall.
const clockError = 5 * time.Second

// request is what the request record of a read adds to its response record.
type request struct {
	version          uint32
	entity, instance string
	wrapped          bool
	// withheld says that a route needed the permission to read, and returned no value.
	withheld bool
}

// InstanceField names the sender of a request in its audit record.
const InstanceField = "instance_id"

// WithInstance appends InstanceField if the ID is valid.
func WithInstance(fields []audit.Field, id string) []audit.Field {
	if id == "" || CheckInstance(id) != nil {
		return fields
	}
	return append(fields, audit.Field{Name: InstanceField, Value: id})
}

// recall completes from the audit log what the node had seen and not handed over when it crashed or
// was sealed. The leader writes nothing for what it knows.
func (s *Store) recall() {
	asked := map[string]request{} // by request ID
	var first, lastRead time.Time
	records := 0
	err := s.log.Recent(recalled, func(r *audit.Record) {
		if records++; first.IsZero() {
			first = r.Time
		}
		if r.Verb != string(engine.Read) && r.Verb != string(engine.Write) || r.Decision != "allowed" || r.Error != "" {
			return
		}
		q := asked[r.ID]
		q.entity = cmp.Or(q.entity, r.Field("entity"))
		q.instance = cmp.Or(q.instance, r.Field(InstanceField))
		q.wrapped = q.wrapped || slices.ContainsFunc(r.Fields, func(f audit.Field) bool { return f.Name == "token" })
		q.withheld = q.withheld || strings.HasPrefix(r.Field("implied_by"), "sys/variables/")
		if n, err := strconv.ParseUint(r.Field("version"), 10, 32); err == nil {
			q.version = uint32(n)
		}
		if asked[r.ID] = q; r.Kind == audit.Response {
			if r.Verb == string(engine.Read) {
				lastRead = r.Time
			}
			if !q.withheld {
				s.recollect(r, q)
			}
			delete(asked, r.ID)
		}
	})
	now := s.host.Node().Now().Unix()
	switch {
	case err != nil:
		s.host.Logger().Warn("cannot recover earlier readers of secrets from the audit log", "cause", err)
		s.seen.lost.add(&peerv1.ReadersGap{Everywhere: true, Until: now})
	case records >= busy && !lastRead.IsZero() && lastRead.Sub(first) < 2*pause:
		until := min(first.Unix(), now)
		s.seen.lost.add(&peerv1.ReadersGap{Everywhere: true, From: until - int64(2*pause/time.Second), Until: until})
	}
}

// recollect notes the reader of whom a record tells.
func (s *Store) recollect(r *audit.Record, q request) {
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
	t, found := s.mounts.Resolve(v, engine.Verb(r.Verb), r.Path, func(r *engine.Route) bool { return r.Reveals != nil })
	if !found {
		return
	}
	secret := t.Mount.Prefix + t.Route.Reveals.Record + t.Rest
	x, changed := v.Index(secret), v.RevisionOf(secret)
	if x == nil && !keepsReaders(secret) {
		return
	}
	// The log does not tell which version is the newest one. If the secret has changed since, the
	// reader counts as one that has an older version.
	version, made := q.version, uint64(0)
	if seen, err := strconv.ParseUint(r.Revision, 10, 64); err == nil && seen >= changed {
		if t.Route.Reveals.Version == nil {
			made = v.PositionOf(secret)
		} else if version == 0 {
			version = x.Version
		}
	}
	received := Between(max(version, 1), version, Certain)
	if version == 0 && t.Route.Reveals.Version != nil {
		received = s.NewestBetween(v, t.Mount, t.Rest, r.Time.Add(-clockError), r.Time.Add(clockError))
	}
	if q.wrapped || isPending(v, secret, version) {
		received, version, made = received.AtMost(Possible), 0, 0
	}
	from, _ := netip.ParseAddrPort(r.Remote)
	kind, who := s.named(at, r, q.entity, from.Addr())
	var address netip.Addr
	if kind == Instance {
		address = from.Addr().Unmap()
	}
	// The log has the time of the machine, which may be ahead of the cluster's.
	when := min(r.Time.Unix(), s.host.Node().Now().Unix())
	k := key{t.Namespace, t.Mount.Prefix, t.Rest, r.Identity.ID, tracked(t.Route, q.instance, q.wrapped), address}
	if k.instance != "" { // a read that seemed later than a sign-off would revive the instance
		when = s.host.Node().Now().Add(-max(time.Since(r.Time), 0) - clockError).Unix()
	}
	s.seen.of(&k).recall(&k, &sighting{
		secret: secret, kind: kind, name: r.Identity.Name, who: who, wrapped: q.wrapped,
		version: version, made: made, received: received, first: when, last: when, fresh: true, recalled: true,
	})
}

// named is kindOf and describe for the caller in an audit record. Of a token that has ended, only
// the entity and the address are known, and not whether it was a person's.
func (s *Store) named(at *state.Chain, r *audit.Record, entity string, from netip.Addr) (kind string, who *peerv1.Author) {
	who = &peerv1.Author{Namespace: at.View().Namespace(), EntityId: entity, From: from.Unmap().AsSlice()}
	for _, v := range at.Views {
		if entity != "" && identity.Exists(v, entity) {
			who.Namespace = v.Namespace()
		}
	}
	switch r.Identity.Kind {
	case "token":
		for _, v := range at.Views {
			if c, err := s.tokens.Caller(v, token.Prefix+r.Identity.ID); err == nil && c != nil {
				return s.kindOf(v, c), describe(v, c, from)
			}
		}
		return Token, who
	case "batch token":
		return Token, who
	case "certificate":
		root := at.Views[0]
		for record := range root.Scan(access.CertificatesPrefix+r.Identity.ID, "") {
			if c, err := s.tokens.Caller(root, record); err == nil && c != nil {
				return s.kindOf(root, c), describe(root, c, from)
			}
		}
		who.Namespace, who.Certificate, who.Serial = "", r.Identity.Name, r.Identity.ID
		return Certificate, who
	}
	return Instance, who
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
