package readers

import (
	"hash/maphash"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	shards = 32
	// room is how many sightings a shard holds: 130,000 in all, some 40 MB.
	room = 4096
	// spare is how many more the shards hold together until the leader has them.
	spare = shards * room
	// spread is over how many shards the reads of one caller go. Many instances can share an
	// identity, but a caller that reads everything must not fill all shards.
	spread = 8
)

// memory is what a node has seen. What it has handed over stays there, so that nobody looks at it
// again when the same reader reads the same version. The zero value is ready.
type memory struct {
	once   sync.Once
	seed   maphash.Seed
	shards [shards]shard
	// whole is set once what was seen before the node was unsealed is in it, see recall.go.
	whole atomic.Bool
	// spent is how much of the spare room is in use.
	spent atomic.Int64
	// crowded asks for an early handover. It may be nil.
	crowded chan struct{}
	lost    losses
}

type shard struct {
	of   *memory
	mu   sync.Mutex
	seen map[key]*sighting
	// fresh is how many of them the leader does not know.
	fresh int
}

// key names a reader of a secret. A mount has one kind of credential at most, so the path of the
// route says which it is.
type key struct {
	namespace, mount, path, id, instance string
	// address tells instances apart that share an identity.
	address netip.Addr
}

type sighting struct {
	secret     string // the path of its record in the namespace
	kind, name string
	who        *peerv1.Author
	expires    int64
	wrapped    bool
	// version and made are those of the newest version, and received has all that the leader lacks.
	// It is nil for a secret without versions.
	version  uint32
	made     uint64
	received Versions
	// first and last are Unix seconds. The leader gets both while fresh is set.
	first, last int64
	fresh       bool
	// recalled says that it is from the audit log.
	recalled bool
	// extra says that it takes spare room.
	extra bool
}

// Saw notes who was given an answer, if that is a credential whose readers count. Core calls it for
// each answer. The transaction is the one that has read the credential.
func (s *Store) Saw(tx *state.Tx, now time.Time, who *access.Caller, remote, instance string, t *mount.Target, answer proto.Message) {
	if answer == nil || who == nil || t.Route == nil || t.Route.Reveals == nil {
		return
	}
	_, wrapped := answer.(*conclavev1.WrapInfo) // the caller can unwrap it, or pass it on
	k := key{t.Namespace, t.Mount.Prefix, t.Rest, who.ID, tracked(t.Route, instance, wrapped), addressOf(who, remote)}
	var version uint32
	var made uint64
	switch versionIn := t.Route.Reveals.Version; {
	case wrapped:
	case versionIn != nil:
		version, made = versionIn(answer)
	default:
		made = tx.View.PositionOf(t.Mount.Prefix + t.Route.Reveals.Record + t.Rest)
	}
	at := s.seen.of(&k)
	if !wrapped && at.knows(&k, version, made, now.Unix()) {
		return
	}
	secret := k.mount + t.Route.Reveals.Record + k.path
	received := Between(max(version, 1), version, Certain)
	switch {
	case wrapped && t.Route.Reveals.Version != nil: // the response does not show its version
		received = Between(1, uint32(max(versionOf(tx.View, secret), 0)), Possible)
	case isPending(tx.View, secret, version):
		received, version, made = Between(version, version, Possible), 0, 0
	}
	k.path = strings.Clone(k.path) // or it would keep the whole request
	from, _ := netip.ParseAddrPort(remote)
	at.note(&k, &sighting{
		secret: secret, kind: s.kindOf(tx.View, who), name: who.Name, who: describe(tx.View, who, from.Addr()), expires: batchExpiry(who), wrapped: wrapped,
		version: version, made: made, received: received, first: now.Unix(), last: now.Unix(), fresh: true,
	})
}

// tracked returns the instance in whose record a read belongs, if any. An instance confirms only
// what it can read.
func tracked(route *engine.Route, instance string, wrapped bool) string {
	if instance == "" || wrapped || route.Verb != engine.Read {
		return ""
	}
	return instance
}

// isPending reports whether a version is one that a rotation may still take back. Having read it
// says nothing of what a reader uses.
func isPending(v *state.View, secret string, version uint32) bool {
	x := v.Index(secret)
	return x != nil && version > x.Version
}

func (m *memory) of(k *key) *shard {
	m.once.Do(func() {
		m.seed = maphash.MakeSeed()
		for i := range m.shards {
			m.shards[i].of = m
		}
	})
	return &m.shards[(maphash.String(m.seed, k.id)+maphash.String(m.seed, k.path)%spread)%shards]
}

// knows reports whether a read says nothing new.
func (s *shard) knows(k *key, version uint32, made uint64, now int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.seen[*k]
	if x == nil || x.wrapped {
		return false
	}
	return version == x.version && made == x.made && now-x.last < int64(again/time.Second)
}

// note takes a sighting, or counts it as lost if there is no room.
func (s *shard) note(k *key, x *sighting) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.seen[*k]; known != nil {
		if isRecreated := x.made > known.made && x.version <= known.version; known.fresh && !isRecreated {
			x.received = x.received.Union(known.received).bounded()
		}
		if !newer(x.version, x.made, known.version, known.made) {
			x.version, x.made = known.version, known.made
		}
		x.first, x.wrapped = known.first, x.wrapped && known.wrapped
		s.forget(k, known)
	}
	if len(s.seen) >= room && len(s.seen)-s.fresh >= room/8 {
		s.makeRoom()
	}
	if x.extra = len(s.seen) >= room; x.extra && s.of.spent.Add(1) > spare {
		s.of.spent.Add(-1)
		s.of.lost.add(&peerv1.ReadersGap{Namespace: k.namespace, From: x.first, Until: x.last, Reads: 1})
		return
	}
	if s.seen == nil {
		s.seen = map[key]*sighting{}
	}
	s.seen[*k] = x
	if s.fresh++; s.fresh == room/2 {
		select {
		case s.of.crowded <- struct{}{}:
		default:
		}
	}
}

func (s *shard) forget(k *key, x *sighting) {
	if delete(s.seen, *k); x.fresh {
		s.fresh--
	}
	if x.extra {
		s.of.spent.Add(-1)
	}
}

// makeRoom forgets an eighth, of what the leader knows.
func (s *shard) makeRoom() {
	for k, x := range s.seen {
		if len(s.seen) <= room*7/8 {
			return
		}
		if !x.fresh {
			delete(s.seen, k)
		}
	}
}

// keep forgets what was read in namespaces that are not open. If the whole node is sealed, it
// recalls that from its audit log later.
func (m *memory) keep(open func(namespace string) bool) {
	sealed := !open("")
	if sealed {
		m.whole.Store(false)
	}
	known := map[string]bool{}
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		for k, x := range s.seen {
			if _, asked := known[k.namespace]; !asked {
				known[k.namespace] = open(k.namespace)
			}
			if known[k.namespace] {
				continue
			}
			if s.forget(&k, x); x.fresh && !sealed {
				m.lost.add(&peerv1.ReadersGap{Namespace: k.namespace, From: x.first, Until: x.last, Reads: 1})
			}
		}
		s.mu.Unlock()
	}
}

// news returns what the leader does not know, and forgets who has not read for a while.
func (m *memory) news(now time.Time) (found []news) {
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		for k, x := range s.seen {
			if x.fresh {
				found = append(found, news{k, *x, x})
			} else if now.Unix()-x.last >= int64(again/time.Second) {
				delete(s.seen, k)
			}
		}
		s.mu.Unlock()
	}
	return found
}

// news is a sighting as it was handed over.
type news struct {
	key
	sighting
	// original is replaced in its shard by each later read that adds something.
	original *sighting
}

func (n *news) reader() *peerv1.Reader {
	x := &peerv1.Reader{
		Kind: n.kind, Id: idOf(n.id, n.address), Name: n.name, First: n.first, Last: n.last, Version: n.version, Made: n.made,
		Who: n.who, Expires: n.expires, Wrapped: n.wrapped, Instance: n.instance,
	}
	if n.received != nil {
		x.Received = encodeVersions(n.received)
	}
	return x
}

// told notes that the leader knows a sighting, unless there is a newer one.
func (m *memory) told(n *news) {
	s := m.of(&n.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch x := s.seen[n.key]; {
	case x != n.original:
	case x.extra:
		s.forget(&n.key, x)
	default:
		x.fresh = false
		s.fresh--
	}
}
