package findings

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// sweepBatch is how many records are opened during one use of the keys.
	sweepBatch = 1000
	// recheckInterval is for what changes without a write to a credential: a token is revoked, a
	// former value expires, a mount is removed, an acceptance ends.
	recheckInterval = 5 * time.Second
)

// watch is what the leader knows about the findings of one namespace. It holds fingerprints, but no
// key and no value.
type watch struct {
	*Store
	namespace string
	follower  *inventory.Follower
	followed  map[string]bool // by the prefix of the mount

	// loaded is the revision of changedPath that the following fields reflect.
	loaded   uint64
	findings map[string]*finding
	// revisions are those of the findings, and sources has the IDs of the sources that exist.
	revisions map[string]uint64
	sources   map[string]bool
	depth     uint32
	// byValue and byKey give the IDs of findings by fingerprint, and by the record of a match.
	byValue map[mac][]string
	byKey   map[string][]string

	mounts    uint64 // the revision of the mount table at the last recheck
	rechecked time.Time
	counts    map[count]int
	// leaking has the IDs of the sources for leakingMetric.
	leaking map[string]bool
}

func newWatch(s *Store, namespace string, follower *inventory.Follower) *watch {
	return &watch{Store: s, namespace: namespace, follower: follower, followed: map[string]bool{}}
}

func (w *watch) forget() {
	for prefix := range w.followed {
		w.follower.Forget(state.Key{Namespace: w.namespace, Path: prefix})
	}
}

// work collects the findings to compare again, with the records that may have their values.
type work map[string][]string

func (todo work) add(id string, keys ...string) { todo[id] = append(todo[id], keys...) }

// round files the queued reports, and compares the findings with whatever has changed. A new
// finding makes it sweep the whole namespace.
func (w *watch) round(ctx context.Context) error {
	var reports []string
	if err := w.read(w.namespace, func(in *state.View) error {
		for path := range in.Scan(reportsPrefix, "") {
			if reports = append(reports, path); len(reports) == reportsPerRound {
				break
			}
		}
		return nil
	}); err != nil {
		return err
	}
	if err := w.commit(ctx, w.namespace, []step{func(c *change) error { return w.extendChain(c.tx) }}); err != nil {
		return err
	}
	for _, path := range reports {
		if err := w.file(ctx, w.namespace, path); err != nil {
			return err
		}
	}

	todo := work{}
	var keys []string
	if err := w.read(w.namespace, func(in *state.View) (err error) {
		keys, err = w.plan(in, todo)
		return err
	}); err != nil {
		return err
	}
	hits := map[mac][]string{}
	for batch := range slices.Chunk(keys, sweepBatch) {
		if err := w.read(w.namespace, func(in *state.View) error { return w.sweep(in, batch, hits) }); err != nil || ctx.Err() != nil {
			return err
		}
	}
	for value, keys := range hits {
		for _, id := range w.byValue[value] {
			todo.add(id, keys...)
		}
	}
	var steps []step
	for _, id := range slices.Sorted(maps.Keys(todo)) {
		swept := !w.findings[id].Compared
		steps = append(steps, func(c *change) error { return c.compare(id, todo[id], swept) })
	}
	return w.commit(ctx, w.namespace, steps)
}

// plan returns the records to sweep, and adds the findings that need attention in any case.
func (w *watch) plan(in *state.View, todo work) (keys []string, err error) {
	changed := in.RevisionOf(changedPath) != w.loaded
	if changed {
		if err := w.reload(in); err != nil {
			return nil, err
		}
	}
	remounted := in.RevisionOf(mount.TablePath) != w.mounts
	sweepAll := w.rechecked.IsZero() // an earlier release compared fewer kinds of credentials
	if now := w.Host.Node().Now(); changed || remounted || time.Since(w.rechecked) >= recheckInterval {
		w.rechecked, w.mounts, w.counts = time.Now(), in.RevisionOf(mount.TablePath), map[count]int{}
		stated, err := loadClosures(in)
		if err != nil {
			return nil, err
		}
		w.leaking = map[string]bool{}
		for id, f := range w.findings {
			if !w.sources[f.SourceId] || f.Depth != w.depth || f.isDue(now, stated) || remounted && len(f.Matches) > 0 {
				todo.add(id)
			}
			if !f.Compared && len(f.Fingerprint) > 0 {
				sweepAll = true
			}
			if w.sources[f.SourceId] && !stated.has(f) && !f.accepted(now) && f.leak(stated) == leakOpen {
				w.leaking[f.SourceId] = true
			}
			if w.sources[f.SourceId] && !f.isPastRetention(now) {
				w.counts[count{f.Class, f.stateWith(nil, now)}]++
			}
		}
	}

	table, err := w.Mounts.Table(in)
	if err != nil {
		return nil, err
	}
	root, _ := in.In("")
	w.follower.Advance(root)
	removed := maps.Clone(w.followed)
	for _, m := range table.ByPath {
		if !holdsValues(m) {
			continue
		}
		w.followed[m.Prefix] = true
		delete(removed, m.Prefix)
		names, all := w.follower.Changed(in, m, sweepAll)
		for name := range names {
			keys = append(keys, m.Prefix+name)
			for _, id := range w.byKey[m.Prefix+name] {
				todo.add(id)
			}
		}
		if all { // the names lack those that were deleted
			for key, matching := range w.byKey {
				if strings.HasPrefix(key, m.Prefix) && in.RevisionOf(key) == 0 {
					for _, id := range matching {
						todo.add(id)
					}
				}
			}
		}
	}
	for prefix := range removed {
		w.follower.Forget(in.Key(prefix))
		delete(w.followed, prefix)
	}
	if sweepAll { // a token or certificate exists before it can leak, so later ones need not be followed
		for _, prefix := range []string{token.Prefix, access.CertificatesPrefix} {
			for path := range in.Scan(prefix, "") {
				keys = append(keys, path)
			}
		}
	}
	return keys, nil
}

// isDue reports whether a finding may have to change although no credential did.
func (f *finding) isDue(now time.Time, stated *closures) bool {
	return !f.Compared || f.state(now) != f.Announced || f.hasExpired(now, stated) ||
		slices.ContainsFunc(f.Matches, func(m *match) bool { return m.Lingers || m.Live && (m.KeyPair || isToken(m.Key)) })
}

// reload reads the findings that changed.
func (w *watch) reload(in *state.View) error {
	tx := in.Begin(false)
	keys, err := loadChain(tx)
	if err != nil {
		return err
	}
	sources, err := allSources(in)
	if err != nil {
		return err
	}
	before, revisions := w.findings, w.revisions
	w.findings, w.revisions, w.byValue, w.byKey = map[string]*finding{}, map[string]uint64{}, map[mac][]string{}, map[string][]string{}
	w.loaded, w.depth, w.sources = in.RevisionOf(changedPath), keys.depth(), map[string]bool{}
	for _, source := range sources {
		w.sources[source.Id] = true
	}
	for id := range ids(in, "") {
		f := before[id]
		if w.revisions[id] = in.RevisionOf(findingPrefix + id); w.revisions[id] != revisions[id] {
			if f, err = load(tx, id); err != nil {
				return err
			}
			f.Place = nil // not needed, and the largest part
		}
		w.findings[id] = f
		if value := keys.lift(f.Fingerprint, f.Depth); value != nil {
			w.byValue[mac(value)] = append(w.byValue[mac(value)], id)
		}
		for _, key := range publicKey(f.PublicKeySha256) {
			w.byValue[key.mac] = append(w.byValue[key.mac], id)
		}
		for _, m := range f.Matches {
			w.byKey[m.Key] = append(w.byKey[m.Key], id)
		}
	}
	return nil
}

// sweep adds the records that hold the value of a finding to hits. It keeps more than a finding
// can, so that the finding learns when its list is cut off.
func (w *watch) sweep(in *state.View, keys []string, hits map[mac][]string) error {
	tx, now := in.Begin(false), w.Host.Node().Now()
	chain, err := loadChain(tx)
	if err != nil {
		return err
	}
	if chain.depth() != w.depth {
		return errRekeyed
	}
	for _, key := range keys {
		values, err := w.valuesOf(tx, now, chain, key)
		if err != nil {
			// One damaged record must not stop all comparisons. The inventory reports it.
			w.Host.Logger().Warn("cannot compare a record with findings", "cause", fault.Detail(err))
		}
		for _, v := range values {
			limit := maxMatches
			if v.live {
				limit = 2*maxMatches + 1
			}
			if found := hits[v.mac]; w.byValue[v.mac] != nil && len(found) < limit && !slices.Contains(found, key) {
				hits[v.mac] = append(found, key)
			}
		}
	}
	return nil
}

var errRekeyed = fault.New(fault.Unavailable, "the fingerprint keys changed during a comparison")
